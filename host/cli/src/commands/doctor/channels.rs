//! Channels, as their host sees them. No other manager is asked.

use oncue_manager::Handle;
use oncue_manager::contract::channel::{ChannelView, StopCause};

use super::{FindingState, Line};
use crate::config::Config;
use crate::serve::peers;

/// A line for each channel that needs a person, else one for all.
pub(super) fn check(config: &Config, handle: &Handle) -> Vec<Line> {
    let all = handle
        .channels()
        .map(|view| view.channels)
        .unwrap_or_default();
    let mut lines: Vec<_> = all.iter().filter_map(|it| judge(config, it)).collect();
    if lines.is_empty() && !all.is_empty() {
        lines.push(Line::ok("channels", all.len().to_string()));
    }
    lines
}

fn judge(config: &Config, channel: &ChannelView) -> Option<Line> {
    let (name, attributes) = (&channel.name, &channel.attributes);
    let line = |state, fact, cure| Some(Line::new(format!("channel {name}"), state, fact, cure));
    if !attributes.token_secret.is_empty()
        && let Err(why) = peers::secret(config, &attributes.token_secret)
    {
        return line(FindingState::Fail, "it has no token", why);
    }
    if !attributes.ca_file.is_empty()
        && let Err(why) = peers::roots(config, &attributes.ca_file)
    {
        return line(FindingState::Fail, "its ca-file cannot be used", why);
    }
    let state = match channel.cause {
        None | Some(StopCause::Operator) => FindingState::Warn,
        Some(_) => FindingState::Fail,
    };
    line(state, channel.state, channel.detail.clone()?)
}
