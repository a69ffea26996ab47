//! Injects faults, and ends them.

use std::time::Duration;

use raftlog_core::NodeInput;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use rand::RngExt;
use rand::seq::SliceRandom as _;

use super::administrator::SimAdminPhase;
use super::processes::PodProcessKind;
use super::{ObservedExecutionStart, ObservedHoleLimits, SimCluster};
use crate::coverage::CoveragePoint;
use crate::disk::SimDiskCorruption;
use crate::event::{SimEvent, SimEventTarget};
use crate::fault::SimFault;
use crate::wall_clocks::YEAR;

impl SimCluster {
    /// Schedules the next fault of a kind.
    pub(super) fn schedule_fault(&mut self, fault: SimFault) {
        let Some(&mean) = self
            .options
            .faults
            .get(&fault)
            .filter(|_| fault != SimFault::FreshLeader)
        else {
            return;
        };
        let at = self.soon(mean * 2);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::Fault(fault));
    }

    pub(super) fn inject(&mut self, fault: SimFault) {
        if self.has_healed() {
            return;
        }
        self.schedule_fault(fault);
        if self.admin_phase != SimAdminPhase::Faults {
            return;
        }
        let number = self.any_victim();
        self.trace_line(|| format!("FAULT {} (pod {number})", fault.name()));
        match fault {
            SimFault::PowerFailure => self.fail_power(number, Duration::from_secs(20)),
            SimFault::PowerFailureOfAll => self.fail_power_of_all(),
            SimFault::NodeKill => self.kill_and_restart(number, PodProcessKind::Node),
            SimFault::ReplicatorKill => self.kill_and_restart(number, PodProcessKind::Replicator),
            SimFault::CrashLoop => {
                self.count(CoveragePoint::CrashLooped);
                self.pod(number).crash_loops_until = self.soon(Duration::from_mins(1));
                self.fail_power(number, Duration::from_secs(2));
            }
            SimFault::Partition => self.partition(number),
            SimFault::LinkBreak => {
                let other = self.any_pod();
                if other != number {
                    self.count(CoveragePoint::LinkBroken);
                    self.break_link(number, other);
                }
            }
            SimFault::Suspension => self.suspend(number),
            SimFault::ClockJump => self.jump_clock(number),
            SimFault::ClockDrift => {
                self.count(CoveragePoint::ClockDrifted);
                let now = self.now;
                let rate = self.any_rate();
                self.pod(number).clock.drift(now, rate);
                self.settle(number);
            }
            SimFault::WallClock => self.disturb_wall_clock(number),
            SimFault::DiskStall => self.stall_disk(number),
            SimFault::DiskFull => self.fill_disk(number),
            SimFault::WriteError => {
                self.count(CoveragePoint::WriteFailed);
                self.any_disk(number).fail_next();
            }
            // The replicator might recover operations from a forged log, which only a majority can repair.
            SimFault::BitRot | SimFault::Wipe if self.pods[&number].forged.is_some() => {}
            SimFault::BitRot => self.rot(number),
            SimFault::Wipe => self.wipe(number),
            SimFault::SlowExecutor => {
                self.count(CoveragePoint::ReplicatorSlowed);
                self.pod(number).executor_slow_until = self.soon(Duration::from_mins(1));
            }
            SimFault::Transfer => self.transfer(number),
            SimFault::LogLoss => self.lose_log(number),
            SimFault::Forgery => self.begin_forgery(number),
            SimFault::Membership => self.change_membership(),
            SimFault::Upgrade => self.change_version(number),
            SimFault::StaleLeader => self.begin_stale_leader(),
            SimFault::MachineKill => self.kill_machine(number, false),
            SimFault::MachineWipe => self.kill_machine(number, true),
            // Scheduled after elections.
            SimFault::FreshLeader => {}
        }
    }

    pub(super) fn handle_pod_event(&mut self, number: NodeNumber, event: &SimEvent) {
        match event {
            SimEvent::PowerFails => self.fail_power(number, Duration::from_secs(2)),
            SimEvent::Resume => {
                let deferred = self.pod(number).suspended.take();
                for entry in deferred.into_iter().flatten() {
                    self.handle_event(entry);
                }
            }
            SimEvent::Upgrade => self.install(number, FeatureLevel::LATEST),
            SimEvent::RollBack => self.install(number, FeatureLevel::SERVED_MIN),
            SimEvent::FreeDiskSpace => {
                let volume = self.options.volume_bytes;
                let pod = self.pod(number);
                pod.node_disk.limit_to(volume);
                pod.replicator_disk.limit_to(volume);
            }
            _ => {}
        }
    }

    fn any_disk(&mut self, number: NodeNumber) -> &mut crate::disk::SimDisk {
        let of_node = self.random.random_bool(0.7);
        let pod = self.pod(number);
        if of_node {
            &mut pod.node_disk
        } else {
            &mut pod.replicator_disk
        }
    }

    fn fail_power(&mut self, number: NodeNumber, downtime_max: Duration) {
        self.count(CoveragePoint::PowerFailed);
        self.power_fails(number);
        self.start_soon(number, downtime_max);
    }

    fn fail_power_of_all(&mut self) {
        self.count(CoveragePoint::AllPowerFailed);
        for number in self.numbers() {
            self.power_fails(number);
            self.start_soon(number, Duration::from_secs(3));
        }
    }

    /// Schedules the next crash of a pod in a crash loop.
    pub(super) fn crash_again(&mut self, number: NodeNumber) {
        if self.now < self.pods[&number].crash_loops_until {
            let at = self.soon(Duration::from_secs(2));
            self.event_queue
                .add(at, SimEventTarget::Pod(number), SimEvent::PowerFails);
        }
    }

    fn kill_and_restart(&mut self, number: NodeNumber, process: PodProcessKind) {
        let downtime_max = Duration::from_secs([1, 10, 60][self.random.random_range(0..3)]);
        match process {
            PodProcessKind::Node => {
                self.count(CoveragePoint::NodeKilled);
                self.kill_node(number, false);
            }
            PodProcessKind::Replicator => {
                self.count(CoveragePoint::ReplicatorKilled);
                self.kill_replicator(number, false);
            }
        }
        self.start_one_soon(number, process, downtime_max);
    }

    fn partition(&mut self, number: NodeNumber) {
        let pods: Vec<NodeNumber> = self.numbers().collect();
        let isolation = if self.leader() == Some(number) { 0.8 } else { 0.5 };
        let (kind, side): (_, Vec<NodeNumber>) = if self.random.random_bool(isolation) {
            (CoveragePoint::Isolated, vec![number])
        } else {
            let mut shuffled = pods.clone();
            shuffled.shuffle(&mut self.random);
            shuffled.truncate(pods.len() / 2);
            (CoveragePoint::Partitioned, shuffled)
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
            self.count(CoveragePoint::OneWay);
        }
        self.trace_line(|| format!("partition {cut:?}"));
        self.network.cut(&cut);
        let at = self.soon(Duration::from_secs(40));
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::EndPartition(cut));
    }

    /// Schedules a fault for a new leader. The most critical cases are those in which only some followers have received its first
    /// entries.
    pub(super) fn leader_elected(&mut self, number: NodeNumber) {
        self.on_successor_elected(number);
        let is_hit = self.options.faults.contains_key(&SimFault::FreshLeader) && !self.has_healed();
        if is_hit && !self.one_in(4) {
            let delay = self.options.delay_max;
            let disk = self.options.disk_max;
            let delay_max =
                [Duration::ZERO, delay / 2, delay * 2, delay * 6 + disk * 4][self.random.random_range(0..4)];
            let at = self.soon(delay_max);
            self.event_queue
                .add(at, SimEventTarget::Global, SimEvent::DisruptLeader(number));
        }
    }

    pub(super) fn disrupt_leader(&mut self, number: NodeNumber) {
        if self.has_healed() {
            return;
        }
        self.count(CoveragePoint::FreshLeaderHit);
        self.trace_line(|| format!("FAULT fresh-leader (pod {number})"));
        if self.one_in(4) {
            return self.fail_power(number, self.options.election_timeout * 4);
        }
        // Reconnects the previous leader, whose uncommitted entries conflict with those of the new leader.
        self.reconnect_leader();
        let cut = self.all_links(number);
        self.network.cut(&cut);
        self.leader_cut.clone_from(&cut);
        let at = self.soon(self.options.election_timeout * 6);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::EndLeaderPartition(cut));
        if self.one_in(3) {
            // Its uncommitted operations are replaced while it is stopped.
            self.count(CoveragePoint::ReplicatorKilled);
            self.kill_replicator(number, false);
            self.start_one_soon(
                number,
                PodProcessKind::Replicator,
                self.options.election_timeout * 20,
            );
        }
        let other = self.any_pod();
        if other != number && self.one_in(2) {
            self.fail_power(other, self.options.election_timeout);
        }
    }

    pub(super) fn reconnect_leader(&mut self) {
        let cut = std::mem::take(&mut self.leader_cut);
        self.network.heal(&cut);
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
        self.count(CoveragePoint::Isolated);
        self.trace_line(|| format!("pod {number} is isolated"));
        let cut = self.all_links(number);
        self.network.cut(&cut);
        let at = self.soon(duration_max);
        self.event_queue
            .add(at, SimEventTarget::Global, SimEvent::EndPartition(cut));
    }

    fn suspend(&mut self, number: NodeNumber) {
        let seconds_max = [1, 5, 30][self.random.random_range(0..3)];
        let at = self.soon(Duration::from_secs(seconds_max));
        if self.pods[&number].suspended.is_none() {
            self.count(CoveragePoint::Suspended);
            self.pod(number).suspended = Some(std::collections::VecDeque::new());
            self.event_queue
                .add(at, SimEventTarget::Pod(number), SimEvent::Resume);
        }
    }

    fn jump_clock(&mut self, number: NodeNumber) {
        // Leases require that the clocks of voters do not jump. A jump of the leader's clock only shortens its lease.
        let leader = self.numbers().find(|&number| self.leads(number));
        let number = leader.filter(|_| self.options.lease_reads).unwrap_or(number);
        self.count(CoveragePoint::ClockJumped);
        let ahead = self.random_duration(Duration::from_secs(10));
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
            1 => self.count(CoveragePoint::WallClockAhead),
            -1 => self.count(CoveragePoint::WallClockBehind),
            _ => {}
        }
        self.trace_line(|| format!("the wall clock of pod {number} is {years} years ahead"));
        self.set_wall_clock(number, years);
    }

    /// Sets a wall clock this many years ahead of the true date, give or take a second.
    pub(super) fn set_wall_clock(&mut self, number: NodeNumber, years: i64) {
        let error = self.random.random_range(-1_000_000..=1_000_000);
        self.wall_clocks.set(number, years * YEAR + error);
    }

    fn stall_disk(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::DiskStalled);
        let until = self.soon(self.options.election_timeout * 6);
        self.any_disk(number).stall(until);
    }

    pub(super) fn fill_disk(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::DiskFilled);
        let disk = self.any_disk(number);
        let used = disk.content.used_bytes();
        disk.limit_to(used);
        let at = self.soon(Duration::from_mins(1));
        self.event_queue
            .add(at, SimEventTarget::Pod(number), SimEvent::FreeDiskSpace);
    }

    /// Deletes the log files of a node.
    fn lose_log(&mut self, number: NodeNumber) {
        if !self.may_be_impaired(number) {
            return;
        }
        self.count(CoveragePoint::LogLost);
        self.power_fails(number);
        let disk = &mut self.pod(number).node_disk;
        disk.corrupt(SimDiskCorruption::Detectable);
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
            self.start_one_soon(number, PodProcessKind::Node, Duration::from_secs(5));
        }
    }

    /// Deletes the data of a node, which then starts as a new member.
    pub(super) fn wipe_node(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::NodeWiped);
        let pod = self.pod(number);
        let member = pod.member;
        pod.node_disk.wipe();
        pod.execution_start.allow_skipping();
        pod.forged = None;
        pod.removed = None;
        self.lost.extend(member);
    }

    pub(super) fn wipe_replicator(&mut self, number: NodeNumber) {
        self.count(CoveragePoint::ReplicatorWiped);
        let pod = self.pod(number);
        pod.replicator_disk.wipe();
        pod.execution_start = ObservedExecutionStart::default();
        pod.hole_limits = ObservedHoleLimits::default();
        pod.retention.replicator_emptied();
        pod.replicator_erased_through = OperationIndex(0);
        pod.is_emptied = pod.kept_through > OperationIndex(0);
        self.parking_checkers.remove(&number);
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
            let event = SimEvent::Isolate(leader, self.options.election_timeout);
            self.event_queue.add(at, SimEventTarget::Global, event);
        }
    }

    pub(super) fn request_transfer(&mut self, leader: NodeNumber, target: Option<NodeNumber>) {
        let now = self.pod_time(leader);
        if let Some(process) = &mut self.pod(leader).node {
            let transfer = NodeInput::TransferLeadership { id: 0, target };
            process.node.handle(now, transfer);
            self.count(CoveragePoint::TransferAsked);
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
        self.trace_line(|| "faults end".to_owned());
        for number in self.numbers() {
            self.heal_pod(number);
        }
        self.choose_live_pods();
        self.network = std::mem::take(&mut self.network).healed();
        self.leader_cut.clear();
        self.stale_leader = None;
        self.options.lost_of = 0;
        self.options.duplicated_of = 0;
        self.options.late_of = 0;
        let others: Vec<NodeNumber> = self
            .pods
            .keys()
            .copied()
            .filter(|number| !self.live_pods.contains(number))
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
            self.handle_pod_event(number, &SimEvent::Resume);
        }
        self.start_soon(number, Duration::from_secs(2));
    }

    fn leave_impaired(&mut self, number: NodeNumber) {
        let kind = self.random.random_range(0..4);
        let others = self.numbers().filter(|&other| other != number);
        let cut: Vec<_> = match kind {
            0 => {
                self.power_fails(number);
                self.pod(number).is_abandoned = true;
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
