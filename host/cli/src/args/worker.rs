//! Arguments of `worker`.

use std::path::PathBuf;

use clap::Args;
use oncue_core::names::{Label, WorkerName};
use oncue_daemon::config::Flags;
use oncue_daemon::worker::WorkerOptions;

pub(crate) const EXAMPLES: &str = "\
Examples:
  oncue token create farm --role application --work 'images.*' > farm.token    on the host
  oncue worker --of https://mq.example.com:7373 --token-file farm.token
  oncue worker --of https://mq-1:7373,https://mq-2:7373 --label gpu --token-file farm.token

A worker opens no port and stores no message. It waits until a host answers, then prints one line \
on stdout: \"oncue worker ready ...\". Before that, a wrong token or certificate ends it; later it \
keeps trying. The token file is read again every second.

SIGTERM or SIGINT: it lets calls end within --shutdown-deadline, and leaves.";

#[derive(Args, Debug)]
pub(crate) struct WorkerArgs {
    /// The host to work for, or those of a shared store between commas [default: the setting url]
    #[arg(long, value_name = "URL")]
    of: Vec<String>,
    /// Its token. Other users of this machine can read arguments: prefer --token-file
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// Its name, which no other worker may have [default: the machine's]
    #[arg(long, value_name = "NAME")]
    name: Option<WorkerName>,
    /// What a process can ask for with runs-on; may be repeated [default: the setting labels]
    #[arg(long, alias = "labels", value_name = "LABEL", value_delimiter = ',')]
    label: Vec<Label>,
    /// Where up to 2 GiB of compiled plugins are kept [default: ~/.cache/oncue]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
    /// Memory for tasks, such as "2 GiB" [default: half of the machine's or the cgroup's]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Fuel outstanding at a time, such as "200 G" [default: 30 s of all cores, measured]
    #[arg(long, value_name = "COUNT")]
    fuel: Option<String>,
    /// Most tasks at a time [default: by address space]
    #[arg(long, value_name = "NUMBER")]
    slots: Option<String>,
    /// Threads that run tasks [default: one for each core that it may use]
    #[arg(long, visible_alias = "threads", value_name = "NUMBER")]
    workers: Option<String>,
    /// How long a stopping worker lets its calls end [default: 30s]
    #[arg(long, value_name = "TIME")]
    shutdown_deadline: Option<String>,
    /// Minisign's public keys between commas, or a file of them: it loads only what one of them
    /// signed [default: none]
    #[arg(long, value_name = "KEYS")]
    plugin_keys: Option<String>,
    /// Speak plain HTTP with other machines
    #[arg(long)]
    insecure_http: bool,
    /// What is logged: a level, or TARGET=LEVEL between commas [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// The form of the log on stderr: text or json [default: text]
    #[arg(long, value_name = "FORM")]
    log_format: Option<String>,
}

impl WorkerArgs {
    /// Returns the arguments that are not settings.
    pub(crate) fn options(&self) -> WorkerOptions {
        let cache = self.cache.as_ref().map(|folder| folder.join("compiled"));
        WorkerOptions {
            token: self.token.clone(),
            name: self.name.clone(),
            cache: cache.or_else(oncue_authors::handler_tests::cache_folder),
        }
    }

    /// The settings that were given.
    pub(crate) fn flags(&self) -> Flags {
        let labels: Vec<_> = self.label.iter().map(Label::as_str).collect();
        let all = [
            ("url", (!self.of.is_empty()).then(|| self.of.join(","))),
            ("labels", (!labels.is_empty()).then(|| labels.join(","))),
            ("memory", self.memory.clone()),
            ("fuel", self.fuel.clone()),
            ("slots", self.slots.clone()),
            ("workers", self.workers.clone()),
            ("shutdown-deadline", self.shutdown_deadline.clone()),
            ("plugin-keys", self.plugin_keys.clone()),
            (
                "insecure-http",
                self.insecure_http.then(|| "true".to_owned()),
            ),
            ("log", self.log.clone()),
            ("log-format", self.log_format.clone()),
        ];
        all.into_iter()
            .filter_map(|(name, text)| Some((name, text?)))
            .collect()
    }
}
