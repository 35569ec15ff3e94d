//! Metrics for each channel and for each queue manager that sends to this one.

use std::fmt;

use oncue_manager::contract::channel::{CHANNEL_STATES, ChannelView, ChannelsView};
use prometheus_client::metrics::MetricType;

use super::{Labels, MetricsPage, seconds};

pub(super) fn encode(page: &mut MetricsPage<'_>, view: &ChannelsView) -> fmt::Result {
    let help = "1 for the channel's current state, 0 for the others";
    page.family("oncue_channel_state", help, MetricType::Gauge, |family| {
        for channel in &view.channels {
            for state in CHANNEL_STATES {
                let labels: Labels<'_> = &[("channel", channel.name.as_str()), ("state", state)];
                let value = u64::from(state == channel.state);
                family.encode_family(&labels)?.encode_gauge(&value)?;
            }
        }
        Ok(())
    })?;
    let each = |value: fn(&ChannelView) -> u64| {
        let channels = view.channels.iter();
        channels.map(move |channel| (channel.name.as_str(), value(channel)))
    };
    let (help, values) = (
        "Messages that the receiver has not confirmed",
        each(|it| it.depth),
    );
    page.gauges("oncue_channel_waiting_messages", help, "channel", values)?;
    let help = "Age of the oldest message that the receiver has not confirmed";
    let values = each(|it| it.lag.unwrap_or(0)).map(|(name, lag)| (name, seconds(lag)));
    page.gauges("oncue_channel_lag_seconds", help, "channel", values)?;
    let help = "Messages in the batch that is awaiting confirmation";
    let values = each(|it| it.in_doubt.map_or(0, |batch| batch.messages));
    page.gauges("oncue_channel_in_doubt_messages", help, "channel", values)?;
    let (help, values) = (
        "Batches that the receiver has confirmed",
        each(|it| it.sent_batches),
    );
    page.counters("oncue_channel_sent_batches", help, "channel", values)?;
    let (help, values) = (
        "Messages that the receiver has confirmed",
        each(|it| it.sent_messages),
    );
    page.counters("oncue_channel_sent_messages", help, "channel", values)?;
    let (help, values) = ("Failed send attempts", each(|it| it.failed_tries));
    page.counters("oncue_channel_failures", help, "channel", values)?;
    let senders = || view.senders.iter();
    let help = "Messages received from another queue manager";
    let values = senders().map(|it| (it.name.as_str(), it.messages));
    page.counters("oncue_channel_received_messages", help, "sender", values)?;
    let help = "Received messages that went to the dead-letter queue";
    let values = senders().map(|it| (it.name.as_str(), it.dead_letters));
    page.counters("oncue_channel_dead_letters", help, "sender", values)
}
