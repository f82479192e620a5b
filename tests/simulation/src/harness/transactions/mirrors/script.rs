//! The operator's procedures. Each begins at the standby, and ends once there is a standby again that has caught up.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join;
use geminga_metadata::FaultPlan;
use geminga_proto::{
    admin::v1::{
        CreateMirrorRequest, CreateSubscriptionRequest, CreateTopicRequest, FailBackMirrorRequest,
        GemingaSource, ListMirrorsRequest, Mirror, MirrorSpec, MirrorState, MirrorTailRequest,
        PromoteMirrorRequest, SetPoliciesRequest, SplitSegmentRequest, SwitchMirrorRequest,
        admin_client::AdminClient, mirror_spec::Source, mirrors_client::MirrorsClient,
    },
    reason::Reason,
    v1::{Policies, RetryPolicy, SubscriptionSettings, SubscriptionStart, SubscriptionType},
};
use geminga_runtime::{random::Random, tasks::Tasks};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    super::{
        LEASE_MS, MIRROR_BROKERS, NAMESPACE,
        calls::Weather,
        client::ask,
        one_of,
        operator::{CALM, insist, stop},
    },
    Mutant, Run, TOPICS,
    link::address_of,
    name_of, store, subscription_of,
    users::{self, User},
};
use crate::harness::{
    checks::mirrors::{Fact, Group, Kind, Side, Topic},
    coverage::Seen,
};

pub(super) const MIRROR: &str = "other";
const ROUND_MS: u32 = 1_500;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A procedure that takes longer is stuck.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);
/// The time that consumers have to finish.
const DRAIN_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Pair,
    /// While the parent's copy is stuck.
    Split,
    Switch,
    /// If it races, the switch may commit first.
    Cancel {
        races: bool,
    },
    /// Of all brokers of the standby, while the link is cut.
    Restart,
    /// With its fail-back.
    Force(Before),
    /// The faults and the producers end, and the consumers finish.
    Drain,
}

/// The state of a mirror when its link is cut and its standby is promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Copying,
    /// The copy of this topic is stuck. None: that of the schema registry.
    Stuck(Option<Topic>),
    Switching,
    /// The source has a segment that the standby lacks.
    Split,
}

#[derive(Debug)]
pub(super) struct Script {
    steps: Vec<Step>,
    /// The weather on the link. None: there are no random faults at all.
    weather: Option<Weather>,
}

impl Script {
    pub(super) fn draw(random: &Random) -> Self {
        let force = || {
            let stuck = Before::Stuck(Some(one_of(random, &TOPICS)));
            let others = [Before::Copying, Before::Stuck(None), Before::Switching, Before::Split];
            Step::Force(if random.chance(0.4) { stuck } else { one_of(random, &others) })
        };
        let cancel = Step::Cancel { races: random.chance(0.5) };
        let mut first = [Step::Split, Step::Switch, cancel, Step::Restart, force()];
        random.shuffle(&mut first);
        let away = if random.chance(0.6) { force() } else { Step::Switch };
        let weather = Weather {
            delay_ms_max: one_of(random, &[5, 50, 200]),
            lose: one_of(random, &[0.0, 0.02]),
            late: one_of(random, &[0.0, 0.01]),
            repeat: one_of(random, &[0.0, 0.1]),
            cancels: false,
        };
        Self { steps: vec![first[0], first[1], away, Step::Switch], weather: Some(weather) }
    }

    /// Seeds draw the same steps.
    pub(super) fn exposing(mutant: Mutant) -> Self {
        let steps = match mutant {
            Mutant::SwappedRound => vec![Step::Force(Before::Stuck(Some(Topic::Output)))],
            Mutant::StandbyInMemory => vec![Step::Switch, Step::Restart],
            Mutant::LateCancel => vec![Step::Cancel { races: false }, Step::Switch],
            Mutant::EarlyChild => vec![Step::Split],
        };
        Self { steps, weather: None }
    }

    pub(super) async fn play(&self, run: &Arc<Run>, clients: &Tasks) {
        let (mut operator, producers) = (User::new(run, 0), clients.child("producers"));
        let history = &run.observer.history;
        operator.client.call_timeout = CALL_TIMEOUT;
        set_weather(run, None);
        if timeout(STEP_TIMEOUT, operator.create_topics()).await.is_err() {
            return history.fail("stuck", "the topics cannot be created");
        }
        users::start_producers(run, &producers);
        users::start_consumers(run, clients);
        set_weather(run, self.weather);
        for &step in [Step::Pair].iter().chain(&self.steps).chain(&[Step::Drain]) {
            operator.client.pause_up_to(3_000).await;
            history.note(format!("=== {step:?}, with {:?} writable", run.observer.writer()));
            if step == Step::Drain {
                stop(run.scene(Side::East), &producers);
                set_weather(run, None);
                run.scenes.iter().for_each(|scene| scene.is_calm.store(true, Ordering::Relaxed));
            }
            if timeout(STEP_TIMEOUT, Box::pin(operator.take(step))).await.is_err() {
                let mut what = format!("{step:?} does not end");
                for side in Side::BOTH {
                    operator.go_to(side);
                    let status = Mirror { spec: None, ..operator.status().await };
                    what.push_str(&format!("\n{side:?}: {status:?}"));
                }
                return history.fail("stuck", what);
            }
        }
    }
}

fn set_weather(run: &Run, link: Option<Weather>) {
    run.link.state().weather = link.unwrap_or(CALM);
    for scene in &run.scenes {
        let weather = if link.is_some() { scene.plan.weather } else { CALM };
        scene.cluster.calls.set_weather(weather);
        let (unknown_done, unknown_lost) = (4.0 * weather.lose, 4.0 * weather.lose);
        scene.cluster.set_store_faults(&FaultPlan {
            unknown_done,
            unknown_lost,
            ..FaultPlan::default()
        });
    }
}

/// Does `work`. At a random one of the mirror's steps meanwhile, brokers are killed or the link is cut.
async fn with_fault(run: &Run, kind: Seen, work: impl Future<Output = ()>) {
    let (random, history) = (run.scene(Side::East).world.random.fork(), &run.observer.history);
    let side = one_of(&random, &Side::BOTH);
    let (scene, (strike, is_due)) = (run.scene(side), oneshot::channel());
    let steps = 1 + random.below(one_of(&random, &[12, 50, 150]));
    run.observer.set_countdown((!scene.is_calm()).then_some((steps, strike)));
    let work = async {
        work.await;
        run.observer.set_countdown(None);
    };
    let fault = async {
        if is_due.await.is_err() {
            return;
        }
        let time = Duration::from_millis(1 + random.below(one_of(&random, &[500, 6_000])));
        if history.saw_if(random.chance(0.2), Seen::MirrorLinkCut) {
            history.note(format!("=== the link is cut for {time:?}"));
            run.link.state().cuts += 1;
            sleep(time).await;
            run.link.state().cuts -= 1;
            return;
        }
        let one = random.below(MIRROR_BROKERS);
        let killed = if random.chance(0.3) { 0..MIRROR_BROKERS } else { one..one + 1 };
        history.saw(kind);
        history.note(format!("=== brokers {killed:?} of {side:?} are killed for {time:?}"));
        killed.clone().for_each(|number| scene.cluster.kill(number));
        sleep(time).await;
        for number in killed {
            Box::pin(scene.cluster.start_broker(&scene.plan, number)).await;
        }
    };
    join(work, fault).await;
}

impl User {
    async fn create_topics(&mut self) {
        for topic in TOPICS {
            let request = CreateTopicRequest { name: name_of(topic), segments: 1, partitioner: 0 };
            let id = insist!(self.client, AdminClient.create_topic(request.clone())).id;
            self.client.scene.history.note(format!("{topic:?} is topic {id:x}"));
        }
        let dead_letter_topic = name_of(Topic::DeadLetters);
        let limited = RetryPolicy { attempts_max: 3, dead_letter_topic, ..RetryPolicy::default() };
        for (group, retry) in
            [(Group::Processor, RetryPolicy::default()), (Group::Workers, limited)]
        {
            let (r#type, retry) = (SubscriptionType::Shared.into(), Some(retry));
            let request = CreateSubscriptionRequest {
                topic: name_of(Topic::Input),
                name: subscription_of(group),
                start: SubscriptionStart::Earliest.into(),
                settings: Some(SubscriptionSettings { r#type, retry, lease_ms: 2 * LEASE_MS }),
                queue: None,
            };
            insist!(self.client, AdminClient.create_subscription(request.clone()));
        }
        let policies = Some(Policies { retention_ms: Some(24 * 3_600_000), ..Policies::default() });
        let request =
            SetPoliciesRequest { scope: NAMESPACE.to_owned(), policies, unset: Vec::new() };
        insist!(self.client, AdminClient.set_policies(request.clone()));
    }

    async fn take(&mut self, step: Step) {
        let run = Arc::clone(&self.run);
        match step {
            Step::Pair => {
                with_fault(&run, Seen::MirrorKilledInPairing, Box::pin(self.pair())).await
            }
            Step::Split => {
                with_fault(&run, Seen::MirrorKilledInRound, Box::pin(self.split_ahead())).await
            }
            Step::Switch => {
                with_fault(&run, Seen::MirrorKilledInSwitch, Box::pin(self.switch())).await
            }
            Step::Cancel { races } => {
                with_fault(&run, Seen::MirrorKilledInCancel, Box::pin(self.cancel(races))).await
            }
            Step::Restart => self.restart().await,
            Step::Force(before) => {
                self.cut_off(before).await;
                with_fault(&run, Seen::MirrorKilledInForce, Box::pin(self.force())).await;
                with_fault(&run, Seen::MirrorKilledInFailBack, Box::pin(self.fail_back())).await;
            }
            Step::Drain => return self.drain().await,
        }
        run.link.repeat_turns().await;
        self.catch_up().await;
    }

    fn cross(&mut self) {
        self.go_to(self.side.other());
    }

    /// Empty if the call fails.
    async fn status(&mut self) -> Mirror {
        let listed = ask!(self.client, MirrorsClient.list_mirrors(ListMirrorsRequest {})).await;
        listed.unwrap_or_default().mirrors.pop().unwrap_or_default()
    }

    /// Goes to the standby, waits until that claims to have all that is promised now, and audits it.
    async fn catch_up(&mut self) {
        let (since, since_ms) = (self.run.observer.now(), self.wall_ms());
        loop {
            self.client.pause(700).await;
            let Some(writer) = self.run.observer.writer() else { continue };
            self.go_to(writer.other());
            let complete_at_ms = store::complete_at_ms(&self.client.scene.cluster.store()).await;
            let status = self.status().await;
            match status.state() {
                MirrorState::Copying if complete_at_ms > Some(since_ms) => break,
                MirrorState::Diverged => self.client.scene.history.fail("diverged", status.error),
                _ => {}
            }
        }
        self.audit(since).await;
    }

    async fn pair(&mut self) {
        for side in [Side::West, Side::East] {
            self.go_to(side);
            let url = |broker| format!("http://{}", address_of((side.other(), broker)));
            let source = GemingaSource {
                urls: (0..MIRROR_BROKERS).map(url).collect(),
                namespaces: vec![NAMESPACE.to_owned()],
                round_ms: ROUND_MS,
                ..GemingaSource::default()
            };
            let spec =
                Some(MirrorSpec { source: Some(Source::Geminga(source)), ..Default::default() });
            let request =
                CreateMirrorRequest { name: MIRROR.to_owned(), spec, ..Default::default() };
            insist!(self.client, MirrorsClient.create_mirror(request.clone()));
        }
        self.client.pause(ROUND_MS.into()).await;
    }

    fn switch_request(&self, cancel: bool) -> SwitchMirrorRequest {
        let abort_transactions = !cancel && self.client.random.chance(0.3);
        SwitchMirrorRequest {
            name: MIRROR.to_owned(),
            abort_transactions,
            cancel,
            only_wait: false,
        }
    }

    async fn ask_to_switch(&mut self) {
        let request = self.switch_request(false);
        while !insist!(self.client, MirrorsClient.switch_mirror(request.clone())).done {}
    }

    async fn switch(&mut self) {
        self.ask_to_switch().await;
        self.audit(self.run.observer.now()).await;
    }

    /// Returns once the source has been asked to stand by.
    async fn begin_switch(&mut self, may_commit: bool) {
        let link = Arc::clone(&self.run.link);
        let turns = link.state().turns.len();
        link.state().mutes_turns = !may_commit;
        let turned = async {
            while link.state().turns.len() == turns {
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            biased;
            () = turned => {}
            () = self.ask_to_switch() => {}
        }
        self.client.pause_up_to(1_000).await;
    }

    async fn cancel(&mut self, races: bool) {
        self.begin_switch(races).await;
        let request = self.switch_request(true);
        loop {
            let answer = ask!(self.client, MirrorsClient.switch_mirror(request.clone())).await;
            let has_committed = self.run.observer.writer() == Some(self.side);
            self.client.scene.history.saw_if(has_committed, Seen::MirrorCancelLost);
            if has_committed || answer.is_ok_and(|answer| answer.done) {
                break;
            }
            self.client.pause(1_000).await;
        }
        self.run.link.state().mutes_turns = false;
    }

    async fn restart(&mut self) {
        let (scene, link) = (Arc::clone(&self.client.scene), Arc::clone(&self.run.link));
        link.state().cuts += 1;
        scene.history.saw(Seen::MirrorStandbyRestarted);
        scene.cluster.kill_all();
        if link.mutant == Some(Mutant::StandbyInMemory) {
            store::forget_standby(&scene.cluster.store()).await;
        }
        Box::pin(scene.cluster.start_all(&scene.plan)).await;
        while self.publish(Kind::Plain, None).await != Err(Reason::Standby) {
            self.client.pause(500).await;
        }
        link.state().cuts -= 1;
    }

    /// At the source: holds the next round before it has its cursors, and from then on the entries of a topic's segment 0.
    /// Meanwhile a schema is registered, and messages are published and consumed.
    async fn get_ahead_of(&mut self, topic: Option<Topic>) {
        let (scene, link) = (Arc::clone(&self.client.scene), Arc::clone(&self.run.link));
        let id = match topic {
            Some(topic) => self.describe(topic).await.id,
            None => store::read_namespace(&scene.cluster.store()).await.schemas_topic,
        };
        link.state().holds_round_for = Some((id, 0));
        while link.state().stuck.is_none() {
            self.client.pause(100).await;
        }
        scene.history.saw(Seen::MirrorSegmentStuck);
        scene.history.note(format!("=== the copy of {id:x}/0 is stuck"));
        let _or_failed = self.publish(Kind::Poison, None).await;
        let message = loop {
            match self.publish_with_schema().await {
                Ok(message) => break message,
                Err(_) => self.client.pause(1_000).await,
            }
        };
        while !link.observer.checks().is_processed(message) && self.keeps_waiting() {
            self.client.pause(200).await;
        }
    }

    /// With faults, the answer that it waits for may be lost.
    fn keeps_waiting(&self) -> bool {
        !self.client.misbehaves(0.05)
    }

    /// Goes to the standby, and gives the held round time to do harm.
    async fn release_round(&mut self) {
        self.run.link.state().holds_round_for = None;
        self.cross();
        self.client.pause(3 * u64::from(ROUND_MS)).await;
    }

    /// Splits segment 0 of the input, and returns the child with its cut.
    async fn split(&mut self) -> (u32, u64) {
        let child = self.segments().await;
        let (name, at) = (name_of(Topic::Input), Some(u32::MAX >> child));
        let request = SplitSegmentRequest { name, at, unordered: true, ..Default::default() };
        insist!(self.client, AdminClient.split_segment(request.clone()));
        let _or_failed = self.publish(Kind::Plain, Some(child)).await;
        let layout = self.describe(Topic::Input).await.layout.unwrap_or_default();
        self.client.scene.history.note(format!("{:?} has split: {layout:?}", self.side));
        let info = layout.segments.into_iter().find(|info| info.segment == child);
        (child, info.and_then(|info| info.split).expect("the layout has the child").cut)
    }

    async fn split_ahead(&mut self) {
        self.cross();
        self.get_ahead_of(Some(Topic::Input)).await;
        let (child, cut) = self.split().await;
        self.release_round().await;
        while self.segments().await <= child {
            self.run.link.state().stuck = None;
            self.client.pause(500).await;
        }
        let parent_end = self.peek(&name_of(Topic::Input), 0, 0).await.next_offset;
        self.tell(Fact::Child { side: self.side, cut, parent_end });
        self.run.link.state().stuck = None;
    }

    /// Cuts the link.
    async fn cut_off(&mut self, before: Before) {
        match before {
            Before::Copying | Before::Split => {}
            Before::Switching => self.begin_switch(false).await,
            Before::Stuck(topic) => {
                self.cross();
                self.get_ahead_of(topic).await;
                self.release_round().await;
            }
        }
        self.client.scene.history.note("=== the link is cut");
        self.run.link.state().cuts += 1;
        self.run.link.state().stuck = None;
        self.run.link.state().mutes_turns = false;
        if before == Before::Split {
            self.cross();
            self.split().await;
            self.cross();
        }
        self.client.pause_up_to(2_000).await;
    }

    /// Clients write to both clusters afterwards.
    async fn force(&mut self) {
        self.tell(Fact::Forcing);
        let request =
            PromoteMirrorRequest { name: MIRROR.to_owned(), force: true, ..Default::default() };
        insist!(self.client, MirrorsClient.promote_mirror(request.clone()));
        self.audit(0).await;
        self.client.pause_up_to(4_000).await;
    }

    async fn fail_back(&mut self) {
        let history = self.client.scene.history.clone();
        history.note("=== the link is back");
        self.run.link.state().cuts -= 1;
        self.cross();
        while self.status().await.state() != MirrorState::NeedsFailBack {
            self.client.pause(500).await;
        }
        let request = FailBackMirrorRequest { name: MIRROR.to_owned(), ..Default::default() };
        while !insist!(self.client, MirrorsClient.fail_back_mirror(request.clone())).done {}
        let tail = self.read_tail().await;
        history.saw_if(!tail.is_empty(), Seen::MirrorTailSaved);
        self.tell(Fact::FailedBack { side: self.side, tail });
    }

    /// Waits for the consumers of the writable cluster, and then has its tail published again, twice.
    async fn drain(&mut self) {
        self.cross();
        let (observer, side) = (Arc::clone(&self.run.observer), self.side);
        let until_ms = self.client.scene.now_ms() + DRAIN_MS;
        let before = loop {
            self.client.pause(6_000).await;
            let logs = self.audit(observer.now()).await;
            let verdict = observer.checks().check_drained(&logs);
            if verdict.is_ok() || self.client.scene.now_ms() > until_ms {
                observer.judge(|_| verdict);
                break logs;
            }
        };
        if observer.history.saw_if(!self.read_tail().await.is_empty(), Seen::MirrorRepublished) {
            let request = MirrorTailRequest {
                name: MIRROR.to_owned(),
                republish: true,
                ..Default::default()
            };
            for _ in 0..2 {
                while !insist!(self.client, MirrorsClient.mirror_tail(request.clone())).done {}
            }
            let after = self.read_logs().await;
            observer.judge(|checks| checks.check_republished(side, &before, &after));
        }
    }
}
