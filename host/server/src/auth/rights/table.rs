//! Which right each route needs: the one table. A route that is not in it can be reached by an
//! administrator only, and a test finds it.

use oncue_access::identity::Right::{
    Admin, Bind, Browse, Define, Get, Observe, Operate, Put, Transfer, Work,
};

use super::Need::{self, Everywhere, Identity as Someone, Nothing, OnQueue, SeesQueue, Somewhere};
use super::Rule;

const fn look(path: &'static str, need: Need) -> Rule {
    Rule {
        method: "GET",
        path,
        need,
        action: None,
        is_page: false,
    }
}

/// What belongs to the console alone.
const fn page(method: &'static str, path: &'static str, need: Need) -> Rule {
    Rule {
        method,
        path,
        need,
        action: None,
        is_page: true,
    }
}

/// What moves messages: it has its traces in the messages, not in the audit log.
const fn traffic(path: &'static str, need: Need) -> Rule {
    Rule {
        method: "POST",
        path,
        need,
        action: None,
        is_page: false,
    }
}

const fn change(
    method: &'static str,
    path: &'static str,
    need: Need,
    action: &'static str,
) -> Rule {
    Rule {
        method,
        path,
        need,
        action: Some(action),
        is_page: false,
    }
}

/// Every route. The put stands first: it is looked for most often.
pub(super) const TABLE: &[Rule] = &[
    traffic("/v1/queues/{queue}/messages", OnQueue(Put)),
    traffic("/v1/queues/{queue}/get", OnQueue(Get)),
    // A lease's token is known to nobody but whoever got it.
    traffic("/v1/leases/{token}/ack", Somewhere(Get)),
    traffic("/v1/leases/{token}/nack", Somewhere(Get)),
    traffic("/v1/leases/{token}/extend", Somewhere(Get)),
    traffic("/v1/units", Somewhere(Put)),
    look("/v1/queues", Someone),
    look("/v1/schedules", Someone),
    // The message is the one that the schedule's definer chose, so this needs no right to put.
    change(
        "POST",
        "/v1/schedules/{queue}/run",
        OnQueue(Operate),
        "schedule-run",
    ),
    look("/v1/queues/{queue}", SeesQueue),
    // Naming a process needs the right to bind too, another queue the right to define or put.
    change("PUT", "/v1/queues/{queue}", OnQueue(Define), "queue-define"),
    change(
        "PATCH",
        "/v1/queues/{queue}",
        OnQueue(Define),
        "queue-alter",
    ),
    change(
        "DELETE",
        "/v1/queues/{queue}",
        OnQueue(Define),
        "queue-delete",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/clear",
        OnQueue(Operate),
        "queue-clear",
    ),
    // The right to define is asked for each queue, the right to bind for each process.
    change(
        "POST",
        "/v1/definitions",
        Somewhere(Define),
        "definitions-apply",
    ),
    // It changes nothing: what would be changed is asked in its body.
    traffic("/v1/definitions/changes", Somewhere(Define)),
    look("/v1/queues/{queue}/messages", OnQueue(Browse)),
    look("/v1/queues/{queue}/messages/{id}", OnQueue(Browse)),
    change(
        "DELETE",
        "/v1/queues/{queue}/messages/{id}",
        OnQueue(Operate),
        "message-remove",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/messages/{id}/release",
        OnQueue(Operate),
        "message-release",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/redrive",
        OnQueue(Operate),
        "queue-redrive",
    ),
    // Only queues that may be browsed are looked at.
    look("/v1/messages", Somewhere(Browse)),
    look("/v1/messages/{id}", Somewhere(Browse)),
    look("/v1/messages/{id}/lineage", Somewhere(Browse)),
    change(
        "POST",
        "/v1/queues/{queue}/retry",
        OnQueue(Operate),
        "queue-retry",
    ),
    // These two make messages, so they also need the right to put wherever those may arrive.
    change(
        "POST",
        "/v1/queues/{queue}/messages/{id}/resend",
        OnQueue(Browse),
        "message-resend",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/import",
        OnQueue(Operate),
        "queue-import",
    ),
    look("/v1/dead-letters", Everywhere(Observe)),
    change(
        "POST",
        "/v1/queues/{queue}/discard",
        OnQueue(Operate),
        "queue-discard",
    ),
    look("/v1/queues/{queue}/explain", SeesQueue),
    look("/v1/queues/{queue}/home", SeesQueue),
    change(
        "POST",
        "/v1/queues/{queue}/move",
        Everywhere(Define),
        "queue-move",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/trigger",
        OnQueue(Operate),
        "queue-trigger",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/pause",
        OnQueue(Operate),
        "queue-pause",
    ),
    change(
        "POST",
        "/v1/queues/{queue}/resume",
        OnQueue(Operate),
        "queue-resume",
    ),
    traffic("/v1/transfers", Somewhere(Transfer)),
    look("/v1/channels", Everywhere(Observe)),
    look("/v1/channels/{channel}", Everywhere(Observe)),
    // Whoever defines a channel can have any secret of the host sent to any URL.
    change(
        "PUT",
        "/v1/channels/{channel}",
        Everywhere(Admin),
        "channel-define",
    ),
    change(
        "PATCH",
        "/v1/channels/{channel}",
        Everywhere(Admin),
        "channel-alter",
    ),
    change(
        "DELETE",
        "/v1/channels/{channel}",
        Everywhere(Admin),
        "channel-delete",
    ),
    change(
        "POST",
        "/v1/channels/{channel}/stop",
        Everywhere(Operate),
        "channel-stop",
    ),
    change(
        "POST",
        "/v1/channels/{channel}/start",
        Everywhere(Operate),
        "channel-start",
    ),
    change(
        "POST",
        "/v1/channels/{channel}/reset",
        Everywhere(Operate),
        "channel-reset",
    ),
    change(
        "POST",
        "/v1/channels/{channel}/ping",
        Everywhere(Operate),
        "channel-ping",
    ),
    change(
        "POST",
        "/v1/senders/{sender}/release",
        Everywhere(Admin),
        "sender-release",
    ),
    look("/v1/processes", Everywhere(Observe)),
    look("/v1/processes/{process}", Everywhere(Observe)),
    change(
        "PUT",
        "/v1/processes/{process}",
        Everywhere(Bind),
        "process-define",
    ),
    change(
        "PATCH",
        "/v1/processes/{process}",
        Everywhere(Bind),
        "process-alter",
    ),
    change(
        "DELETE",
        "/v1/processes/{process}",
        Everywhere(Bind),
        "process-delete",
    ),
    change(
        "POST",
        "/v1/processes/{process}/pause",
        Everywhere(Operate),
        "process-pause",
    ),
    change(
        "POST",
        "/v1/processes/{process}/resume",
        Everywhere(Operate),
        "process-resume",
    ),
    look("/v1/plugins", Everywhere(Observe)),
    look("/v1/plugins/{plugin}", Everywhere(Observe)),
    change(
        "POST",
        "/v1/plugins/{plugin}/rollback",
        Everywhere(Operate),
        "plugin-rollback",
    ),
    change(
        "POST",
        "/v1/plugins/{plugin}/promote",
        Everywhere(Operate),
        "plugin-promote",
    ),
    // Only tasks of queues that are seen; logs and words of handlers to those who may browse.
    look("/v1/tasks", Someone),
    look("/v1/tasks/{task}", Someone),
    look("/v1/tasks/{task}/case", Someone),
    // Changes nothing, but takes state and other systems' answers off the host.
    change(
        "GET",
        "/v1/tasks/{task}/recording",
        Everywhere(Browse),
        "task-recording",
    ),
    change("POST", "/v1/handover", Everywhere(Operate), "host-handover"),
    change("POST", "/v1/pause", Everywhere(Operate), "host-pause"),
    change("POST", "/v1/resume", Everywhere(Operate), "host-resume"),
    look("/v1/status", Everywhere(Observe)),
    look("/v1/ledger", Everywhere(Observe)),
    look("/v1/workers", Everywhere(Observe)),
    change(
        "POST",
        "/v1/machines/{machine}/drain",
        Everywhere(Operate),
        "machine-drain",
    ),
    change(
        "DELETE",
        "/v1/machines/{machine}/drain",
        Everywhere(Operate),
        "machine-undrain",
    ),
    look("/v1/hosts", Everywhere(Observe)),
    look("/v1/targets", Everywhere(Observe)),
    change(
        "POST",
        "/v1/targets/{target}/probe",
        Everywhere(Operate),
        "target-probe",
    ),
    change(
        "POST",
        "/v1/targets/{target}/close",
        Everywhere(Operate),
        "target-close",
    ),
    // The manager holds a worker to its queues; the route writes down joins and secrets.
    traffic("/v1/workers/exchange", Somewhere(Work)),
    look("/v1/components/{digest}", Somewhere(Work)),
    look("/v1/components/{digest}/signatures", Somewhere(Work)),
    look("/v1/events", Someone),
    look("/v1/doctor", Everywhere(Observe)),
    look("/metrics", Everywhere(Observe)),
    look("/metrics/detailed", Everywhere(Observe)),
    look("/v1/audit", Everywhere(Admin)),
    // A backup has every body, all state and the tokens of leases.
    change("POST", "/v1/backups", Everywhere(Admin), "backup-begin"),
    look("/v1/backups", Everywhere(Admin)),
    look("/v1/backups/{backup}", Everywhere(Admin)),
    change(
        "DELETE",
        "/v1/backups/{backup}",
        Everywhere(Admin),
        "backup-end",
    ),
    // Pages of the console whose paths are not those of the API without `/v1`. Each one shows what
    // whoever looks may see; dead letters are of many queues, for those who may browse them all.
    page("GET", "/", Someone),
    page("GET", "/live", Someone),
    page("GET", "/dead-letters", Everywhere(Browse)),
    page("GET", "/dead-letters/export", Everywhere(Browse)),
    change(
        "POST",
        "/dead-letters/redrive",
        Everywhere(Operate),
        "queue-redrive",
    ),
    change(
        "POST",
        "/dead-letters/discard",
        Everywhere(Operate),
        "queue-discard",
    ),
    page(
        "GET",
        "/queues/{queue}/messages/{id}/resend",
        OnQueue(Browse),
    ),
    page("GET", "/queues/{queue}/put", OnQueue(Put)),
    page("POST", "/queues/{queue}/put", OnQueue(Put)),
    change(
        "POST",
        "/queues/{queue}/enable",
        OnQueue(Define),
        "queue-alter",
    ),
    change(
        "POST",
        "/queues/{queue}/messages/{id}/remove",
        OnQueue(Operate),
        "message-remove",
    ),
    change("POST", "/host/pause", Everywhere(Operate), "host-pause"),
    page("GET", "/find", Someone),
    // As for `/v1/definitions`, each queue and attribute is asked for by the route.
    page("GET", "/define", Somewhere(Define)),
    page("POST", "/define/preview", Somewhere(Define)),
    change("POST", "/define", Somewhere(Define), "queue-define"),
    page("GET", "/tokens", Everywhere(Admin)),
    page("GET", "/tokens/define", Everywhere(Admin)),
    page("POST", "/tokens/define/preview", Everywhere(Admin)),
    change("POST", "/tokens/define", Everywhere(Admin), "token-define"),
    change("POST", "/tokens/revoke", Everywhere(Admin), "token-revoke"),
    page("GET", "/login", Nothing),
    page("POST", "/login", Nothing),
    page("POST", "/logout", Someone),
    page("GET", "/session", Someone),
    page("GET", "/assets/{hash}/{name}", Nothing),
    look("/v1/alarms", Everywhere(Observe)),
    look("/livez", Nothing),
    look("/readyz", Nothing),
    look("/startupz", Nothing),
    look("/v1/health/checks/{check}", Everywhere(Observe)),
    look("/openapi.json", Nothing),
];
