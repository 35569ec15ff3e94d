//! The names under which routes refer to the schemas of `oncue-api-types`.

pub(crate) use oncue_api_types::{
    AlarmsView as AlarmsSchema, ChannelAttributesJson as ChannelAttributesSchema,
    DeadLettersView as DeadLettersSchema, Explanation as ExplanationSchema,
    LedgerView as LedgerSchema, PluginView as PluginSchema,
    ProcessAttributesJson as ProcessAttributesSchema, ProcessView as ProcessSchema,
    QueueAttributesJson as QueueAttributesSchema, QueueView as QueueSchema,
    StatusView as StatusSchema, TaskRecord as TaskSchema,
};

pub(crate) mod channels {
    pub(crate) use oncue_api_types::{
        ChannelView as ChannelSchema, ChannelsView as ChannelsSchema, PingView as PingSchema,
        ResetView as ResetSchema, SenderView as SenderSchema,
    };
}
