//! Injects faults, and ends them.

use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use rand::RngExt;
use rand::seq::SliceRandom as _;

use super::Cluster;
use super::administrator::Stage;
use super::processes::Process;
use crate::coverage::Seen;
use crate::disk::Corruption;
use crate::fault::Fault;
use crate::happening::{Happening, Target};
use crate::wall_clocks::YEAR;

impl Cluster {
    /// Schedules the next fault of a kind.
    pub(super) fn schedule_fault(&mut self, fault: Fault) {
        let Some(&mean) = self
            .options
            .faults
            .get(&fault)
            .filter(|_| fault != Fault::FreshLeader)
        else {
            return;
        };
        let at = self.soon(mean * 2);
        self.agenda.add(at, Target::World, Happening::Fault(fault));
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        if self.has_healed() {
            return;
        }
        self.schedule_fault(fault);
        if self.stage != Stage::Faults {
            return;
        }
        let number = self.any_victim();
        self.tell(|| format!("FAULT {} (pod {number})", fault.name()));
        match fault {
            Fault::PowerFailure => self.fail_power(number, Duration::from_secs(20)),
            Fault::PowerFailureOfAll => self.fail_power_of_all(),
            Fault::NodeKill => self.kill_and_restart(number, Process::Node),
            Fault::ReplicatorKill => self.kill_and_restart(number, Process::Replicator),
            Fault::CrashLoop => {
                self.count(Seen::CrashLooped);
                self.pod(number).crash_loops_until = self.soon(Duration::from_mins(1));
                self.fail_power(number, Duration::from_secs(2));
            }
            Fault::Partition => self.partition(number),
            Fault::LinkBreak => {
                let other = self.any_pod();
                if other != number {
                    self.count(Seen::LinkBroken);
                    self.break_link(number, other);
                }
            }
            Fault::Suspension => self.suspend(number),
            Fault::ClockJump => self.jump_clock(number),
            Fault::ClockDrift => {
                self.count(Seen::ClockDrifted);
                let now = self.now;
                let rate = self.any_rate();
                self.pod(number).clock.drift(now, rate);
                self.settle(number);
            }
            Fault::WallClock => self.disturb_wall_clock(number),
            Fault::DiskStall => self.stall_disk(number),
            Fault::DiskFull => self.fill_disk(number),
            Fault::WriteError => {
                self.count(Seen::WriteFailed);
                self.any_disk(number).fail_next();
            }
            // The replicator might recover operations from a forged log, which only a majority can repair.
            Fault::Rot | Fault::Wipe if self.pods[&number].forged.is_some() => {}
            Fault::Rot => self.rot(number),
            Fault::Wipe => self.wipe(number),
            Fault::SlowExecutor => {
                self.count(Seen::ReplicatorSlowed);
                self.pod(number).executor_slow_until = self.soon(Duration::from_mins(1));
            }
            Fault::Transfer => self.transfer(number),
            Fault::LogLoss => self.lose_log(number),
            Fault::Forgery => self.begin_forgery(number),
            Fault::Membership => self.change_membership(),
            Fault::Upgrade => self.change_version(number),
            Fault::Ambush => self.begin_ambush(),
            Fault::MachineKill => self.kill_machine(number, false),
            Fault::MachineWipe => self.kill_machine(number, true),
            // Scheduled after elections.
            Fault::FreshLeader => {}
        }
    }

    pub(super) fn happen_to_pod(&mut self, number: NodeNumber, happening: &Happening) {
        match happening {
            Happening::PowerFails => self.fail_power(number, Duration::from_secs(2)),
            Happening::Resume => {
                let deferred = self.pod(number).suspended.take();
                for entry in deferred.into_iter().flatten() {
                    self.happen(entry);
                }
            }
            Happening::Upgrade => {
                self.install(number, Process::Node, FeatureLevel::LATEST);
                self.install(number, Process::Replicator, FeatureLevel::LATEST);
            }
            Happening::RollBack => self.install(number, Process::Node, FeatureLevel::FIRST),
            Happening::FreeDiskSpace => {
                let volume = self.options.volume_bytes;
                let pod = self.pod(number);
                pod.node_disk.limit_to(volume);
                pod.replicator_disk.limit_to(volume);
            }
            _ => {}
        }
    }

    fn any_disk(&mut self, number: NodeNumber) -> &mut crate::disk::QueuedDisk {
        let of_node = self.random.random_bool(0.7);
        let pod = self.pod(number);
        if of_node {
            &mut pod.node_disk
        } else {
            &mut pod.replicator_disk
        }
    }

    fn fail_power(&mut self, number: NodeNumber, downtime_max: Duration) {
        self.count(Seen::PowerFailed);
        self.power_fails(number);
        self.start_soon(number, downtime_max);
    }

    fn fail_power_of_all(&mut self) {
        self.count(Seen::AllPowerFailed);
        for number in self.numbers() {
            self.power_fails(number);
            self.start_soon(number, Duration::from_secs(3));
        }
    }

    /// Schedules the next crash of a pod in a crash loop.
    pub(super) fn crash_again(&mut self, number: NodeNumber) {
        if self.now < self.pods[&number].crash_loops_until {
            let at = self.soon(Duration::from_secs(2));
            self.agenda.add(at, Target::Pod(number), Happening::PowerFails);
        }
    }

    fn kill_and_restart(&mut self, number: NodeNumber, process: Process) {
        let downtime_max = Duration::from_secs([1, 10, 60][self.random.random_range(0..3)]);
        match process {
            Process::Node => {
                self.count(Seen::NodeKilled);
                self.kill_node(number, false);
            }
            Process::Replicator => {
                self.count(Seen::ReplicatorKilled);
                self.kill_replicator(number, false);
            }
        }
        self.start_one_soon(number, process, downtime_max);
    }

    fn partition(&mut self, number: NodeNumber) {
        let pods: Vec<NodeNumber> = self.numbers().collect();
        let isolation = if self.leader() == Some(number) { 0.8 } else { 0.5 };
        let (kind, side): (_, Vec<NodeNumber>) = if self.random.random_bool(isolation) {
            (Seen::Isolated, vec![number])
        } else {
            let mut shuffled = pods.clone();
            shuffled.shuffle(&mut self.random);
            shuffled.truncate(pods.len() / 2);
            (Seen::Partitioned, shuffled)
        };
        let ways = self.random.random_range(0..3);
        let mut cut = Vec::new();
        for &inside in &side {
            for &outside in pods.iter().filter(|pod| !side.contains(pod)) {
                cut.extend((ways != 1).then_some((inside, outside)));
                cut.extend((ways != 2).then_some((outside, inside)));
            }
        }
        self.count(kind);
        if ways > 0 {
            self.count(Seen::OneWay);
        }
        self.tell(|| format!("partition {cut:?}"));
        self.network.cut(&cut);
        let at = self.soon(Duration::from_secs(40));
        self.agenda.add(at, Target::World, Happening::EndPartition(cut));
    }

    /// Schedules a fault for a new leader. The most critical cases are those in which only some followers have received its first
    /// entries.
    pub(super) fn leader_elected(&mut self, number: NodeNumber) {
        self.ambush_succeeds(number);
        let is_hit = self.options.faults.contains_key(&Fault::FreshLeader) && !self.has_healed();
        if is_hit && !self.one_in(4) {
            let delay = self.options.delay_max;
            let disk = self.options.disk_max;
            let delay_max =
                [Duration::ZERO, delay / 2, delay * 2, delay * 6 + disk * 4][self.random.random_range(0..4)];
            let at = self.soon(delay_max);
            self.agenda.add(at, Target::World, Happening::HitLeader(number));
        }
    }

    pub(super) fn hit_leader(&mut self, number: NodeNumber) {
        if self.has_healed() {
            return;
        }
        self.count(Seen::FreshLeaderHit);
        self.tell(|| format!("FAULT fresh-leader (pod {number})"));
        if self.one_in(4) {
            return self.fail_power(number, self.options.election_timeout * 4);
        }
        // Reconnects the previous leader, whose uncommitted entries conflict with those of the new leader.
        self.reconnect_leader();
        let cut = self.all_links(number);
        self.network.cut(&cut);
        self.leader_cut.clone_from(&cut);
        let at = self.soon(self.options.election_timeout * 6);
        self.agenda
            .add(at, Target::World, Happening::EndLeaderPartition(cut));
        if self.one_in(3) {
            // Its uncommitted operations are replaced while it is stopped.
            self.count(Seen::ReplicatorKilled);
            self.kill_replicator(number, false);
            self.start_one_soon(number, Process::Replicator, self.options.election_timeout * 20);
        }
        let other = self.any_pod();
        if other != number && self.one_in(2) {
            self.fail_power(other, self.options.election_timeout);
        }
    }

    pub(super) fn reconnect_leader(&mut self) {
        let cut = std::mem::take(&mut self.leader_cut);
        self.network.mend(&cut);
    }

    fn all_links(&self, number: NodeNumber) -> Vec<(NodeNumber, NodeNumber)> {
        let others = self.numbers().filter(|&other| other != number);
        others
            .flat_map(|other| [(other, number), (number, other)])
            .collect()
    }

    /// Isolates a pod for up to `duration_max`.
    pub(super) fn isolate(&mut self, number: NodeNumber, duration_max: Duration) {
        if self.has_healed() {
            return;
        }
        self.count(Seen::Isolated);
        self.tell(|| format!("pod {number} is isolated"));
        let cut = self.all_links(number);
        self.network.cut(&cut);
        let at = self.soon(duration_max);
        self.agenda.add(at, Target::World, Happening::EndPartition(cut));
    }

    fn suspend(&mut self, number: NodeNumber) {
        let seconds_max = [1, 5, 30][self.random.random_range(0..3)];
        let at = self.soon(Duration::from_secs(seconds_max));
        if self.pods[&number].suspended.is_none() {
            self.count(Seen::Suspended);
            self.pod(number).suspended = Some(std::collections::VecDeque::new());
            self.agenda.add(at, Target::Pod(number), Happening::Resume);
        }
    }

    fn jump_clock(&mut self, number: NodeNumber) {
        // Leases require that the clocks of voters do not jump. A jump of the leader's clock only shortens its lease.
        let leader = self.numbers().find(|&number| self.leads(number));
        let number = leader.filter(|_| self.options.lease_reads).unwrap_or(number);
        self.count(Seen::ClockJumped);
        let ahead = self.span(Duration::from_secs(10));
        let now = self.now;
        self.pod(number).clock.jump(now, ahead);
        self.wall_clocks.monotonic_clock_jumped(ahead);
        self.settle(number);
    }

    fn disturb_wall_clock(&mut self, victim: NodeNumber) {
        let first = *self.wrong_clock.get_or_insert(victim);
        let number = if self.options.many_wrong_clocks {
            victim
        } else {
            first
        };
        let years = self.random.random_range(-1..=1);
        match years {
            1 => self.count(Seen::WallClockAhead),
            -1 => self.count(Seen::WallClockBehind),
            _ => {}
        }
        self.tell(|| format!("the wall clock of pod {number} is {years} years ahead"));
        self.set_wall_clock(number, years);
    }

    /// Sets a wall clock this many years ahead of the true date, give or take a second.
    pub(super) fn set_wall_clock(&mut self, number: NodeNumber, years: i64) {
        let error = self.random.random_range(-1_000_000..=1_000_000);
        self.wall_clocks.set(number, years * YEAR + error);
    }

    fn stall_disk(&mut self, number: NodeNumber) {
        self.count(Seen::DiskStalled);
        let until = self.soon(self.options.election_timeout * 6);
        self.any_disk(number).stall(until);
    }

    pub(super) fn fill_disk(&mut self, number: NodeNumber) {
        self.count(Seen::DiskFilled);
        let disk = self.any_disk(number);
        let used = disk.content.used_bytes();
        disk.limit_to(used);
        let at = self.soon(Duration::from_mins(1));
        self.agenda.add(at, Target::Pod(number), Happening::FreeDiskSpace);
    }

    /// Deletes the log files of a node.
    fn lose_log(&mut self, number: NodeNumber) {
        if !self.may_be_impaired(number) {
            return;
        }
        self.count(Seen::LogLost);
        self.power_fails(number);
        let disk = &mut self.pod(number).node_disk;
        disk.corrupt(Corruption::Evident);
        for file in disk.content.names() {
            if file.to_string().starts_with("log-") {
                disk.content.remove(file);
            }
        }
        self.start_soon(number, Duration::from_secs(5));
    }

    fn wipe(&mut self, number: NodeNumber) {
        if self.random.random_bool(0.5) {
            let has_promised = self.pods[&number].kept_through > OperationIndex(0);
            if !has_promised || self.may_lose_history(number) {
                self.empty_replicator(number);
            }
        } else if self.may_be_impaired(number) {
            self.kill_node(number, true);
            self.wipe_node(number);
            self.start_one_soon(number, Process::Node, Duration::from_secs(5));
        }
    }

    /// Deletes the data of a node, which then starts as a new member.
    pub(super) fn wipe_node(&mut self, number: NodeNumber) {
        self.count(Seen::NodeWiped);
        let pod = self.pod(number);
        let member = pod.member;
        pod.node_disk.wipe();
        pod.forged = None;
        pod.removed = None;
        self.lost.extend(member);
    }

    pub(super) fn wipe_replicator(&mut self, number: NodeNumber) {
        self.count(Seen::ReplicatorWiped);
        let pod = self.pod(number);
        pod.replicator_disk.wipe();
        pod.replicator_erased_through = OperationIndex(0);
        pod.is_emptied = pod.kept_through > OperationIndex(0);
        self.books.remove(&number);
    }

    /// Requests a transfer of leadership, usually from the leader.
    fn transfer(&mut self, number: NodeNumber) {
        let leader = self.leader().unwrap_or(number);
        let target = if self.random.random_bool(0.7) {
            Some(self.any_pod())
        } else {
            None
        };
        self.request_transfer(leader, target);
        if self.one_in(2) {
            // Isolated before it learns the result.
            let at = self.soon(self.options.delay_max * 4);
            let happening = Happening::Isolate(leader, self.options.election_timeout);
            self.agenda.add(at, Target::World, happening);
        }
    }

    pub(super) fn request_transfer(&mut self, leader: NodeNumber, target: Option<NodeNumber>) {
        let now = self.shown(leader);
        if let Some(process) = &mut self.pod(leader).node {
            let transfer = NodeInput::TransferLeadership { id: 0, target };
            process.node.handle(now, transfer);
            self.count(Seen::TransferAsked);
            self.settle(leader);
        }
    }

    /// Whether a node believes that it is the leader.
    pub(super) fn leads(&self, number: NodeNumber) -> bool {
        let raft = self.pods[&number]
            .node
            .as_ref()
            .and_then(|process| process.node.raft());
        raft.is_some_and(|raft| raft.role() == raftlog_raft::RaftRole::Leader)
    }

    /// Ends all faults for a majority. The other pods may remain stopped or partitioned.
    pub(super) fn end_faults(&mut self) {
        self.tell(|| "faults end".to_owned());
        for number in self.numbers() {
            self.heal_pod(number);
        }
        self.choose_core();
        self.network = std::mem::take(&mut self.network).healed();
        self.leader_cut.clear();
        self.ambush = None;
        self.options.lost_of = 0;
        self.options.duplicated_of = 0;
        self.options.late_of = 0;
        let others: Vec<NodeNumber> = self
            .pods
            .keys()
            .copied()
            .filter(|number| !self.core.contains(number))
            .collect();
        for number in others {
            self.leave_impaired(number);
        }
        // The last operations of the run.
        self.submit_from_all_clients();
    }

    fn heal_pod(&mut self, number: NodeNumber) {
        let volume = self.options.volume_bytes;
        let now = self.now;
        let pod = self.pod(number);
        pod.crash_loops_until = now;
        pod.executor_slow_until = now;
        if pod.machine.down_until > now {
            // Restarts now instead of at the scheduled time.
            pod.machine.down_until = now;
            pod.machine.epoch += 1;
            self.attach_soon(number, Duration::from_secs(1));
        }
        let pod = self.pod(number);
        pod.node_disk.heal(volume);
        pod.replicator_disk.heal(volume);
        if self.pods[&number].suspended.is_some() {
            self.happen_to_pod(number, &Happening::Resume);
        }
        self.start_soon(number, Duration::from_secs(2));
    }

    fn leave_impaired(&mut self, number: NodeNumber) {
        let kind = self.random.random_range(0..4);
        let others = self.numbers().filter(|&other| other != number);
        let cut: Vec<_> = match kind {
            0 => {
                self.power_fails(number);
                self.pod(number).is_given_up = true;
                return;
            }
            1 => others.map(|other| (other, number)).collect(),
            2 => others
                .flat_map(|other| [(other, number), (number, other)])
                .collect(),
            _ => return,
        };
        self.network.cut(&cut);
    }
}
