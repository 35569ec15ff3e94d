//! From a seed to a plan. Each seed turns some kinds of steps off and others up: a run that has a
//! bit of everything never gets deep into anything.

use fastrand::Rng;
use oncue_core::definition::TriggerType;

use super::{
    Act, Action, DEEP, End, Letter, OUT, Order, Plan, Queue, Request, SERVED, Setup, Speeds, Step,
};

const STEPS: usize = 100;

type Kind = fn(&mut Draw) -> Action;

/// Each kind of step with the weights that a seed may give it.
const KINDS: [(Kind, [usize; 3]); 10] = [
    (Draw::put, [15, 25, 40]),
    (Draw::repeat, [0, 2, 5]),
    (Draw::consume, [0, 6, 25]),
    (Draw::tidy_up, [0, 1, 4]),
    (Draw::order, [0, 6, 15]),
    (Draw::pass, [4, 10, 20]),
    (Draw::disturb, [0, 2, 5]),
    (Draw::harm_disk, [0, 2, 6]),
    (Draw::end, [0, 3, 9]),
    (|_| Action::Audit, [1, 2, 4]),
];

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn new(seed: u64, canary: Option<&'static str>) -> Self {
        let mut draw = Draw::new(Rng::with_seed(seed));
        let setup = draw.setup(seed);
        let mut kinds = Vec::new();
        for (kind, weights) in KINDS {
            kinds.extend(std::iter::repeat_n(kind, draw.pick(&weights)));
        }
        let mut actions = Vec::new();
        while actions.len() < STEPS {
            let action = draw.pick(&kinds)(&mut draw);
            let sequel = draw.sequel(&action);
            actions.push(action);
            actions.extend(sequel);
        }
        let step = |(number, action)| Step {
            number,
            action,
            moves: draw.pick(&[0, 1, 2, 3, 5, 8, 13, 30]),
            chance: draw.rng.u64(..),
        };
        let steps = (1..=STEPS).zip(actions).map(step).collect();
        Self {
            seed,
            canary,
            setup,
            sharing: None,
            layout: None,
            has_database: false,
            has_consumers: false,
            steps,
        }
    }
}

struct Draw {
    rng: Rng,
    queues: Vec<Queue>,
    /// Percent of messages with each option.
    options: u8,
    /// Percent of messages in a group.
    grouped: u8,
    /// Percent of calls that fail.
    failures: u8,
    letters: usize,
    keyed: Vec<Letter>,
}

impl Draw {
    fn new(mut rng: Rng) -> Self {
        let mut queues = SERVED.to_vec();
        rng.shuffle(&mut queues);
        queues.truncate(rng.usize(1..=SERVED.len()));
        Self {
            queues,
            options: rng.u8(0..3) * 12,
            grouped: rng.u8(0..3) * 30,
            failures: rng.u8(0..3) * 20 + 5,
            letters: 0,
            keyed: Vec::new(),
            rng,
        }
    }

    fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.rng.usize(..among.len())].clone()
    }

    fn percent(&mut self, chance: u8) -> bool {
        self.rng.u8(..100) < chance
    }

    fn queue(&mut self) -> Queue {
        self.queues[self.rng.usize(..self.queues.len())]
    }

    fn setup(&mut self, seed: u64) -> Setup {
        let speeds = [1, 3, 9];
        Setup {
            slots: self.pick(&[1, 2, 16, 16]),
            max_tasks: self.pick(&[1, 2, 3]),
            batch: self.pick(&[1, 1, 3, 4]),
            backout_threshold: self.pick(&[2, 3, 4]),
            fifo: self.percent(20),
            // A draw here would change the steps of every recorded seed.
            has_timed_puts: seed % 5 == 4,
            sweep_period: self.pick(&[1_000, 60_000]),
            idle_wait: self.pick(&[0, 20]),
            window_rows: self.pick(&[2, 4, 4096]),
            layer_bytes: self.pick(&[512, 4096, 32_768]),
            speeds: Speeds {
                main_loop: self.pick(&speeds),
                committer: self.pick(&speeds),
                fold: self.pick(&speeds),
                answers: self.pick(&speeds),
                futures: self.pick(&speeds),
            },
        }
    }

    /// Steps that are hard right after `action`, and that chance alone seldom puts there.
    fn sequel(&mut self, action: &Action) -> Vec<Action> {
        match action {
            Action::FillDisk { .. } if self.percent(70) => {
                vec![Action::Pass(300), Action::FreeDisk, Action::Pass(400)]
            }
            _ if self.percent(60) => Vec::new(),
            Action::Restart(_) => vec![self.end()],
            Action::Ask(Request::Put(letters)) => match &letters[0] {
                first if first.keyed => vec![self.ask(Request::Put(vec![first.clone()]))],
                Letter {
                    expiry: Some(life), ..
                } => vec![Action::Freeze(*life)],
                Letter { script, .. } if script.len() > 1 && self.percent(15) => {
                    vec![Action::Restart(End::Kill)]
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    fn script(&mut self) -> Vec<Act> {
        use Act::{BackOut, Count, Dawdle, Defer, Hang, HostFails, Reject, Succeed, Trap, Vanish};
        let mut script = Vec::new();
        while script.len() < 5 && self.percent(self.failures) {
            let failures = [
                BackOut, BackOut, Trap, Trap, Reject, Defer, Hang, HostFails, Vanish,
            ];
            script.push(self.pick(&failures));
        }
        let onward = if self.percent(25) {
            Act::Loop
        } else {
            Act::PutTo(self.queue())
        };
        script.push(self.pick(&[Succeed, Succeed, Succeed, Dawdle, Count, Count, onward]));
        script
    }

    fn letter(&mut self) -> Letter {
        self.letters += 1;
        let options = self.options;
        let volatile = self.percent(options / 2);
        let letter = Letter {
            label: format!("m{}", self.letters),
            queue: self.queue(),
            priority: u8::from(self.percent(options * 2)) * self.pick(&[3, 7]),
            group: self.percent(self.grouped).then(|| self.rng.u8(..2)),
            delay: self.percent(options).then(|| self.pick(&[10, 90])),
            expiry: self.percent(options).then(|| self.pick(&[100, 500])),
            volatile,
            keyed: !volatile && self.percent(options),
            padding: self.pick(&[0, 0, 0, 150, 1200]),
            script: self.script(),
        };
        if letter.keyed {
            self.keyed.push(letter.clone());
        }
        letter
    }

    fn ask(&mut self, request: Request) -> Action {
        match self.percent(12) {
            true => Action::AskAndVanish(request),
            false => Action::Ask(request),
        }
    }

    fn put(&mut self) -> Action {
        let count = self.pick(&[1, 1, 1, 1, 1, 3]);
        let letters = (0..count).map(|_| self.letter()).collect();
        self.ask(Request::Put(letters))
    }

    fn repeat(&mut self) -> Action {
        let latest = self.keyed.iter().rev().take(3);
        match self.rng.choice(latest).cloned() {
            Some(letter) => self.ask(Request::Put(vec![letter])),
            None => self.put(),
        }
    }

    fn consume(&mut self) -> Action {
        use Request::{Ack, Extend, GetById, Nack};
        let request = match self.percent(40) {
            true => Request::Get {
                queue: if self.rng.bool() { OUT } else { self.queue() },
                max: self.pick(&[1, 3]),
                wait: self.pick(&[0, 50, 600]),
            },
            false => self.pick(&[Ack, Ack, Nack, Nack, Extend, GetById]),
        };
        self.ask(request)
    }

    fn tidy_up(&mut self) -> Action {
        let request = self.pick(&[Request::Remove, Request::Redrive]);
        self.ask(request)
    }

    fn order(&mut self) -> Action {
        use TriggerType::{Depth, Every, First};
        let allows = self.percent(65);
        let orders = [
            Order::Pause(!allows),
            Order::TriggerOn(allows),
            Order::GetEnabled(allows),
            Order::Component(allows),
            Order::Trigger(self.pick(&[First, Every, Depth])),
            Order::Trigger(self.pick(&[First, Every, Depth, TriggerType::None])),
            Order::TriggerPriority(if allows { 0 } else { 3 }),
            Order::MaxTasks(self.rng.u32(1..=3)),
            Order::MaxDepth(self.pick(&[3, 6, DEEP])),
        ];
        Action::Order(self.queue(), self.pick(&orders))
    }

    fn pass(&mut self) -> Action {
        Action::Pass(self.pick(&[10, 10, 30, 100, 300, 500]))
    }

    fn disturb(&mut self) -> Action {
        let by = self.pick(&[-1_800_000, -4_000, 4_000, 1_800_000]);
        let stall = Action::Stall(self.pick(&[20, 350]));
        self.pick(&[
            Action::SetClock { by },
            stall,
            Action::Freeze(350),
            Action::FailNextStart,
        ])
    }

    fn harm_disk(&mut self) -> Action {
        match self.rng.u8(..9) {
            0..2 => Action::FillDisk {
                completely: self.percent(70),
            },
            2..4 => Action::FreeDisk,
            4..7 => Action::FailDisk {
                after_calls: self.rng.u32(..12),
            },
            _ => Action::Damage,
        }
    }

    fn end(&mut self) -> Action {
        let end = self.pick(&[End::Kill, End::Kill, End::PowerCut]);
        match self.rng.u8(..8) {
            0 => Action::Restart(End::Stop),
            1..4 => Action::Restart(end),
            _ => Action::Die {
                after_calls: self.rng.u32(..20),
                end,
            },
        }
    }
}
