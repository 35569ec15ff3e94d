//! Compares oncue with other message queues in interleaved rounds, with the same bodies and
//! durability. Each system's version and settings are printed with its figures. A system that is
//! not installed is reported and skipped. See [`crate::peers`].

use super::Scenario;
use crate::run::Run;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "peers",
    what: "durable puts and put-to-handled beside NATS, RabbitMQ, Redis and PostgreSQL",
    run,
};

#[cfg(not(feature = "peers"))]
fn run(run: &mut Run) -> anyhow::Result<()> {
    run.note(
        "left-out",
        "the clients of the peers are not built in: use cargo bench-oncue",
    );
    Ok(())
}

#[cfg(feature = "peers")]
fn run(run: &mut Run) -> anyhow::Result<()> {
    // Block on this thread, because the servers are killed when the thread that started them exits.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    runtime.block_on(built_in::all(run))
}

#[cfg(feature = "peers")]
mod built_in {
    use std::time::Duration;

    use anyhow::Context as _;

    use crate::host;
    use crate::peers::{
        Amqp, Broker, Contender, InProcess, Light, Measured, Nats, Node, OverHttp, Postgres,
        QueueType, Redis, Sync, handled, puts,
    };
    use crate::run::{Bound, Run};

    /// The numbers of concurrent producers to measure.
    const PRODUCERS: [usize; 3] = [1, 16, 128];

    /// The name of the oncue contender that is compared with the fastest other system.
    const OURS: &str = "oncue";

    /// oncue over AMQP, with RabbitMQ's client and with the light client.
    const OURS_AMQP: &str = "oncue-amqp";
    const OURS_LIGHT: &str = "oncue-light";

    /// The other systems that sync to disk before they confirm a put.
    const DURABLE: [&str; 5] = [
        "nats-always",
        "rabbit-classic",
        "rabbit-quorum",
        "redis",
        "postgres",
    ];

    /// A contender that was started successfully.
    #[expect(clippy::large_enum_variant, reason = "there are only a few of them")]
    enum Side {
        OverHttp(OverHttp),
        InProcess(InProcess),
        Nats(Nats),
        Amqp(Amqp),
        Light(Light),
        Redis(Redis),
        Postgres(Postgres),
    }

    pub(super) async fn all(run: &mut Run) -> anyhow::Result<()> {
        let directory = host::directory()?;
        let mut sides = start(run, &directory.path().canonicalize()?).await?;
        let time = run.size(Duration::from_millis(1500), Duration::from_millis(250));
        for _ in 0..run.rounds() {
            for (name, side) in &mut sides {
                if !run.wants(name) {
                    continue;
                }
                match side {
                    Side::OverHttp(side) => measure(run, name, side, time).await?,
                    Side::InProcess(side) => measure(run, name, side, time).await?,
                    Side::Nats(side) => measure(run, name, side, time).await?,
                    Side::Amqp(side) => measure_amqp(run, name, side, time).await?,
                    Side::Light(side) => measure(run, name, side, time).await?,
                    Side::Redis(side) => measure(run, name, side, time).await?,
                    Side::Postgres(side) => measure(run, name, side, time).await?,
                }
            }
            // Each round starts with a different contender.
            sides.rotate_left(1);
        }
        for (name, side) in sides {
            if let Side::InProcess(side) = side {
                side.end().await;
            } else {
                drop((name, side));
            }
        }
        ratios(run);
        amqp_ratios(run);
        Ok(())
    }

    async fn start(
        run: &mut Run,
        home: &std::path::Path,
    ) -> anyhow::Result<Vec<(&'static str, Side)>> {
        let mut sides = Vec::new();
        let mut add = |name, started: Option<(String, Side)>| match started {
            Some((note, side)) => {
                run.note(name, &note);
                sides.push((name, side));
            }
            None => run.note(name, "is not installed and left out; see install-peers"),
        };
        let (note, side) = OverHttp::start(&home.join("oncue")).await?;
        add(OURS, Some((note, Side::OverHttp(side))));
        let sandbox = host::sandbox(100)?;
        let echo = host::load_echo(&sandbox)?;
        let (note, side) = InProcess::start(&home.join("in-process"), &sandbox, &echo).await?;
        add("oncue-in-process", Some((note, Side::InProcess(side))));
        for (name, sync) in [
            ("nats-always", Sync::Always),
            ("nats-default", Sync::Default),
        ] {
            let started = Nats::start(&home.join(name), sync).await?;
            add(name, started.map(|(note, side)| (note, Side::Nats(side))));
        }
        let rabbit = Node::start(&home.join("rabbit"))?.map(Broker::Rabbit);
        let oncue = Some(Broker::start_oncue(&home.join("oncue-amqp"))?);
        for (name, broker, kind) in [
            (OURS_AMQP, &oncue, QueueType::Classic),
            ("rabbit-classic", &rabbit, QueueType::Classic),
            ("rabbit-quorum", &rabbit, QueueType::Quorum),
        ] {
            let started = match broker {
                Some(broker) => Some(Amqp::start(broker, kind).await?),
                None => None,
            };
            add(name, started.map(|(note, side)| (note, Side::Amqp(side))));
        }
        for (name, broker) in [(OURS_LIGHT, &oncue), ("rabbit-light", &rabbit)] {
            let started = match broker {
                Some(broker) => Some(Light::start(broker).await?),
                None => None,
            };
            add(name, started.map(|(note, side)| (note, Side::Light(side))));
        }
        let started = Redis::start(&home.join("redis")).await?;
        add(
            "redis",
            started.map(|(note, side)| (note, Side::Redis(side))),
        );
        let started = Postgres::start(&home.join("postgres")).await?;
        add(
            "postgres",
            started.map(|(note, side)| (note, Side::Postgres(side))),
        );
        Ok(sides)
    }

    async fn measure(
        run: &mut Run,
        name: &str,
        side: &mut impl Contender,
        time: Duration,
    ) -> anyhow::Result<()> {
        for producers in PRODUCERS {
            let load = puts(side, producers, time).await;
            let load = load.with_context(|| format!("{name}, {producers} producers"))?;
            record(run, &format!("{name}.put-{producers}"), &load, "puts/s");
        }
        let load = handled(side, time).await;
        let load = load.with_context(|| format!("{name}, put to handled"))?;
        record(run, &format!("{name}.handled"), &load, "messages/s");
        Ok(())
    }

    /// Measures what [`measure`] does, and also consumers that only acknowledge.
    async fn measure_amqp(
        run: &mut Run,
        name: &str,
        side: &mut Amqp,
        time: Duration,
    ) -> anyhow::Result<()> {
        side.puts_copies = true;
        measure(run, name, side, time).await?;
        side.puts_copies = false;
        let load = handled(side, time).await;
        let load = load.with_context(|| format!("{name}, put to acknowledged"))?;
        record(run, &format!("{name}.acked"), &load, "messages/s");
        Ok(())
    }

    fn record(run: &mut Run, figure: &str, load: &Measured, unit: &'static str) {
        run.sample(figure, load.rate, unit);
        for (part, value, unit) in [
            ("p50", load.p50, "ms"),
            ("p99", load.p99, "ms"),
            ("cpu", load.cpu, "us/message"),
        ] {
            if let Some(value) = value {
                run.sample(&format!("{figure}.{part}"), value, unit);
            }
        }
    }

    /// Compares oncue over AMQP with RabbitMQ's better queue type for each figure, and with Redis.
    fn amqp_ratios(run: &mut Run) {
        for what in ["put-128", "acked", "handled"] {
            for (part, bound) in [
                ("", Bound::AtLeast(2.0)),
                (".cpu", Bound::AtMost(0.5)),
                (".p99", Bound::AtMost(1.0)),
            ] {
                let of = |name: &str| run.values(&format!("{name}.{what}{part}")).to_vec();
                let (ours, classic, quorum) =
                    (of(OURS_AMQP), of("rabbit-classic"), of("rabbit-quorum"));
                let figure = format!("{OURS_AMQP}.{what}{part}/best-rabbit");
                for ((ours, classic), quorum) in ours.into_iter().zip(classic).zip(quorum) {
                    let best = match bound {
                        Bound::AtLeast(_) => classic.max(quorum),
                        Bound::AtMost(_) => classic.min(quorum),
                    };
                    run.sample(&figure, ours / best, "ratio");
                }
                run.verdict(&format!("amqp.{what}{part}"), &figure, bound);
            }
        }
        for what in ["put-128", "handled"] {
            let (ours, redis) = (format!("{OURS_LIGHT}.{what}"), format!("redis.{what}"));
            run.ratio(&ours, &format!("rabbit-light.{what}"));
            run.ratio(&ours, &redis);
            run.verdict(
                &format!("light.{what}"),
                &format!("{ours}/{redis}"),
                Bound::AtLeast(0.9),
            );
        }
    }

    /// Computes oncue's ratio to each other system, and to the fastest equally durable one.
    fn ratios(run: &mut Run) {
        for what in ["put-1", "put-16", "put-128", "handled"] {
            let ours = format!("{OURS}.{what}");
            for peer in DURABLE {
                run.ratio(&ours, &format!("{peer}.{what}"));
            }
            let rounds = run.values(&ours).len();
            for round in 0..rounds {
                let of = |name: &str| run.values(&format!("{name}.{what}")).get(round).copied();
                let best = DURABLE
                    .iter()
                    .filter_map(|peer| of(peer))
                    .fold(f64::NAN, f64::max);
                if let Some(ours) = of(OURS) {
                    run.sample(&format!("{OURS}.{what}/best-peer"), ours / best, "ratio");
                }
            }
            if what == "put-128" || what == "handled" {
                let figure = format!("{OURS}.{what}/best-peer");
                run.verdict(what, &figure, Bound::AtLeast(1.5));
            }
        }
    }
}
