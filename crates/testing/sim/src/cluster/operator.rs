//! Starts the steps of a scenario, and sends operators' requests to the API.
//!
//! Most faults need no code here, because the network, the disks and the services look up the active steps.

use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Rng, Wall};
use health::alerting::{AlertKind, AlertQuery, Matcher, Quieting, Silence};
use health::{Answer, Input, Pause, Request, Selector};

use super::history::{HistoryFile, LedgerFolder};
use super::process::Message;
use super::{Cluster, Event, api, config};
use crate::environment::Effect;
use crate::record::{Exit, Write};
use crate::scenario::{Action, Subject};

/// The id of a request whose response is not recorded. All other ids are indexes in
/// [`crate::Record::writes`].
pub(super) const UNTRACKED: Request = Request(u64::MAX);
/// The maximum number of concurrent API requests on one node. The agent's discovery uses the same limit.
const CONCURRENCY: usize = 256;

impl Cluster {
    pub(super) fn begin(&mut self, index: usize) {
        let env = Rc::clone(&self.env);
        let effect = &env.effects[index];
        self.log(None, None, || effect.step.to_string());

        match effect.step.action {
            action
                if (Action::Put..=Action::Acknowledge).contains(&action)
                    || action.subject() == Subject::Item =>
            {
                let node = self.receiver(effect);
                node.into_iter()
                    .for_each(|it| self.send_at(self.now, it, Message::Requests(index)));
            }
            Action::Succeed | Action::Fail => {
                let nodes = (0..env.nodes.len()).filter(|&node| effect.applies_to(node));
                let is_success = effect.step.action == Action::Succeed;
                for &job in &effect.on {
                    self.report(job, is_success, nodes.clone().collect());
                }
            }
            action if action.subject() == Subject::Site => {
                let inside = |node: &usize| effect.on.contains(&env.nodes[*node].1);
                (0..env.nodes.len())
                    .filter(inside)
                    .for_each(|node| self.affect(node, index));
            }
            action if action.subject() == Subject::Node => {
                effect.on.iter().for_each(|&node| self.affect(node, index));
            }
            _ => {}
        }
    }

    /// Picks a random running node, among those that the step allows, to receive the step's request.
    fn receiver(&mut self, effect: &Effect) -> Option<usize> {
        let runs = |&node: &usize| self.machines[node].process.is_some() && effect.applies_to(node);
        let nodes: Vec<usize> = (0..self.machines.len()).filter(runs).collect();
        nodes
            .get(self.rng.below(nodes.len().max(1) as u64) as usize)
            .copied()
    }

    fn affect(&mut self, node: usize, index: usize) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let effect = &env.effects[index];
        let action = env.effects[index].step.action;
        if action.stops_process() || action == Action::Blackout {
            self.agenda.push(
                effect.until.max(now + Duration::from_millis(1)),
                Event::Supervise(node),
            );
            match action {
                Action::Stop => self.send_at(now, node, Message::Terminate),
                _ => self.exit(node, Exit::Killed),
            }
        }

        let machine = &mut self.machines[node];
        match action {
            Action::Wipe => {
                machine.disk.wipe();
                machine.history_file = HistoryFile::default();
                machine.ledger = LedgerFolder::default();
            }
            Action::Restore => {
                machine.disk.roll_back();
                machine.history_file = machine.history_backup.copy();
                machine.ledger.merge(&machine.ledger_backup);
                let mark = (health::Key::RESTORED.to_bytes(), Some(Vec::new()));
                machine.disk.write(now, &mut Rng::new(0), 0, vec![mark]);
                machine.disk.flush();
            }
            Action::Backup => {
                machine.disk.back_up();
                machine.history_backup = machine.history_file.copy();
                machine.ledger_backup.merge(&machine.ledger);
            }
            Action::Move => machine.moves_to = Some(effect.by.first().copied()),
            Action::Rename => machine.renames += 1,
            Action::Flush => self.network.flush(node),
            Action::Stall => self.stall(node, effect.until),
            // `starve` starts a cycle that suspends the node repeatedly. If another `Starve` step is active,
            // do not start a second cycle, because the node would then never run.
            Action::Starve if env.active(Action::Starve, node, now).count() > 1 => {}
            Action::Starve => self.starve(node),
            Action::Ping => self.send_at(now, node, Message::Ping(index, 0)),
            Action::Drain => self.send_at(now, node, Message::Input(Input::Drain(UNTRACKED))),
            Action::Reload => {
                let file = self.read_file(node);
                self.send_at(now, node, Message::Input(Input::Load(file)));
            }
            Action::Forget => {
                let name = env.nodes[node].0.name.clone() + &"+".repeat(machine.renames);
                if let Some(receiver) = self.receiver(effect) {
                    let input = Input::Forget(UNTRACKED, name.into());
                    self.send_at(now, receiver, Message::Input(input));
                }
            }
            _ => {}
        }
    }

    pub(super) fn queue_requests(&mut self, node: usize, effect: usize) {
        let env = Rc::clone(&self.env);
        let requests = env.effects[effect]
            .on
            .iter()
            .map(|&target| (effect, target));
        self.process(node).requests.0.extend(requests);
        self.send_requests(node);
    }

    fn send_requests(&mut self, node: usize) {
        let is_full = self.env.is(Action::FullDisk, node, self.now);
        while self.process(node).requests.1 < CONCURRENCY {
            let process = self.process(node);
            let Some((effect, target)) = process.requests.0.pop_front() else {
                return;
            };
            // Drop the request, because the real API returns status 503 while the disk is full or hangs.
            if is_full || process.commits.is_hung {
                continue;
            }
            let input = match self.env.effects[effect].step.action.subject() {
                Subject::Item => Some(self.item_request(node, effect, target)),
                _ => self.request(node, effect, target),
            };
            if let Some(input) = input {
                self.process(node).requests.1 += 1;
                self.submit(node, input);
            }
        }
    }

    fn request(&mut self, node: usize, effect: usize, target: usize) -> Option<Input> {
        let env = Rc::clone(&self.env);
        let from = self.wall(node);
        let step = &env.effects[effect].step;
        let name = &env.targets[target].name;
        let until = Wall(from.0 + env.effects[effect].until.since(self.now).as_millis() as i64);
        let request = Request(self.record.writes.len() as u64);

        let input = match step.action {
            Action::Put => {
                let entry = env.edition(target, step.edition)?;
                Input::Put(
                    request,
                    Arc::new(config::definition(name, entry, step.edition)),
                )
            }
            Action::Delete => Input::Delete(request, Arc::clone(name)),
            Action::Pause => {
                let pause = Pause {
                    since: from,
                    until: Some(until),
                    node: Arc::clone(&self.process(node).name),
                    by: "operator".into(),
                    comment: "".into(),
                    except: Default::default(),
                };
                Input::Pause(
                    request,
                    vec![Selector::Name(Arc::clone(name))],
                    Box::new(pause),
                )
            }
            Action::Acknowledge => Input::Silence(request, vec![self.acknowledgement(node, name)?]),
            _ => {
                let silence = Silence {
                    id: request.0.to_string().into(),
                    of: [Matcher::equal("target", name)].into(),
                    from,
                    until,
                    by: "operator".into(),
                    why: "".into(),
                    kind: Quieting::Silence,
                    updated: from,
                };
                Input::Silence(request, vec![silence])
            }
        };

        let replaced = self.process(node).node.view().get(name).map(api::edition);
        self.record_write(node, (effect, target), replaced);
        Some(input)
    }

    /// The silence that acknowledges the outage or gap of the target `name`, if it has one.
    fn acknowledgement(&mut self, node: usize, name: &Arc<str>) -> Option<Silence> {
        let now = self.wall(node);
        let id = self.record.writes.len().to_string();
        let query = AlertQuery::Targets(vec![Arc::clone(name)]);

        let mut alerts = self.process(node).node.open_alerts(&query).items;
        alerts.retain(|alert| matches!(alert.id.kind, AlertKind::Outage | AlertKind::Gap));
        let alert = alerts.iter().find(|alert| *alert.id.name == **name)?;

        Some(alert.acknowledgement(id.into(), "operator", "", now))
    }

    pub(super) fn record_write(
        &mut self,
        node: usize,
        (effect, target): (usize, usize),
        replaced: Option<u32>,
    ) {
        self.record.writes.push(Write {
            at: self.now,
            node,
            effect,
            target,
            replaced,
            acknowledged: None,
            reads: Default::default(),
        });
    }

    pub(super) fn answered(&mut self, node: usize, request: Request, answer: Answer) {
        let index = request.0 as usize;
        let Some(write) = self.record.writes.get_mut(index) else {
            return;
        };
        let is_refused = matches!(answer, Answer::NotFound | Answer::FromFile | Answer::Full);
        write.acknowledged = (!is_refused).then_some(self.now);
        let effect = &self.env.effects[write.effect];
        let is_read = effect.step.action == Action::Put && effect.on.len() == 1;
        if let (true, Answer::Created(token) | Answer::Replaced(token)) = (is_read, answer) {
            for reader in 0..self.machines.len() {
                self.machines[reader].awaited.push((index, token));
                self.serve_readers(reader);
            }
        }
        self.trace(node, None, || {
            format!("responds to request {index}: {answer:?}")
        });
        self.process(node).requests.1 -= 1;
        self.send_requests(node);
    }
}
