package dev.lockstep.cluster.etcd;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdProbe.Findings;
import dev.lockstep.cluster.etcd.EtcdProbe.Member;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Derives etcd's health from what its members have reported, and decides whether it can spare a host. It does no I/O.
public final class EtcdAssessment {
    private static final int REDUNDANT_MEMBERS = 3;
    private static final int QUOTA_WARNING_PERCENT = 80;
    private static final Advice MAINTAIN = Advice.to(Action.MAINTAIN_ETCD);

    private final ClusterView view;
    private final Findings findings;
    private final boolean isManaged;
    private final List<Member> voters;

    /// @param isManaged whether `cluster init` has configured this etcd
    EtcdAssessment(ClusterView view, Findings findings, boolean isManaged) {
        this.view = view;
        this.findings = findings;
        this.isManaged = isManaged;
        voters = findings.members().stream().filter(it -> !it.learner()).toList();
    }

    /// Returns the assessment of the same findings in a newer view.
    public EtcdAssessment in(ClusterView newer) {
        return new EtcdAssessment(newer, findings, isManaged);
    }

    public EtcdHealth health() {
        Note fault = fault();
        return new EtcdHealth(
                fault == null && (view.isCurrent() || hasLeader()),
                (int) Math.max(0, spare()),
                findings.sizeBytes(),
                findings.quotaBytes(),
                findings.alarms(),
                findings.members().stream()
                        .map(it -> new EtcdHealth.Member(
                                it.address(), hosts(it), it.hasLeader(), it.leader(), it.learner()))
                        .toList(),
                fault,
                warnings(),
                summary());
    }

    private boolean hasLeader() {
        return voters.stream().anyMatch(Member::hasLeader) && spare() >= 0;
    }

    private int majority() {
        return voters.size() / 2 + 1;
    }

    private long online() {
        return voters.stream().filter(Member::hasLeader).count();
    }

    /// Returns how many online members exceed the majority; negative if there is none.
    private long spare() {
        return online() - majority();
    }

    /// Returns why etcd rejects changes although it responds; null if it does not.
    public @Nullable Note fault() {
        if (findings.alarms().contains("NOSPACE")) {
            return MAINTAIN.note(
                    "etcd rejects changes, because its database has reached its quota (alarm NOSPACE); free space with"
                            + " `etcdctl compact` and `etcdctl defrag --cluster`, and then run `etcdctl alarm disarm`");
        }
        if (!findings.alarms().isEmpty()) {
            return MAINTAIN.note(
                    ("etcd rejects changes because of the alarm %s; replace the member that `etcdctl alarm list` names,"
                                    + " and then run `etcdctl alarm disarm`")
                            .formatted(String.join(", ", findings.alarms())));
        }
        if (!voters.isEmpty() && voters.stream().noneMatch(Member::hasLeader)) {
            long running = voters.stream().filter(Member::running).count();
            List<Advice> advice = voters.stream()
                    .filter(it -> running >= majority() || !it.running())
                    .map(it -> advise(it.running() ? Action.REPAIR_LINKS : Action.START_ETCD, it))
                    .toList();
            return Note.of(
                    "etcd has no leader, and rejects changes; %d of its %d members respond, and it needs %d. %s"
                            .formatted(
                                    running,
                                    voters.size(),
                                    majority(),
                                    running < majority()
                                            ? "Start the others. If they are permanently lost, reinstall them, start all members with empty data directories, and run `lockstep cluster recover`"
                                            : "Check the network between them"),
                    advice);
        }
        return null;
    }

    private List<Note> warnings() {
        List<Note> warnings = new ArrayList<>();
        findings.members().forEach(member -> warning(member).ifPresent(warnings::add));
        if (voters.size() == REDUNDANT_MEMBERS - 1
                && view.catalog().presentHosts().size() >= REDUNDANT_MEMBERS) {
            warnings.add(Advice.to(addition())
                    .note("etcd has 2 members, and fails if it loses one; "
                            + (isManaged ? "run `lockstep cluster add-etcd` on a third host" : "add a third")));
        }
        long quota = findings.quotaBytes();
        if (quota > 0 && findings.alarms().isEmpty() && 100.0 * findings.sizeBytes() / quota >= QUOTA_WARNING_PERCENT) {
            warnings.add(
                    MAINTAIN.note(("etcd has used %s of its quota of %s, at which it rejects changes; free space with"
                                    + " `etcdctl compact` and `etcdctl defrag --cluster`")
                            .formatted(Sizes.human(findings.sizeBytes()), Sizes.human(quota))));
        }
        return warnings;
    }

    private Optional<Note> warning(Member member) {
        if (member.learner()) {
            return Optional.of(MAINTAIN.note(
                    "etcd %s is a learner, which has no vote; run `etcdctl member promote %s`, or remove it"
                            .formatted(place(member), member.id())));
        }
        if (isManaged && view.isCurrent() && hosts(member).isEmpty()) {
            return Optional.of(Advice.to(Action.ADD_ETCD)
                    .note(
                            "etcd's member %s is on no host of the cluster; let that host join, or run `lockstep cluster add-etcd` on another"
                                    .formatted(ip(member))));
        }
        String effect = spare() == 0 ? ", so etcd fails if it loses another member" : "";
        if (!member.running()) {
            return Optional.of(Note.of(
                    "etcd %s does not respond%s; start it, or if its data is lost, %s"
                            .formatted(
                                    place(member),
                                    effect,
                                    isManaged ? "run `lockstep cluster add-etcd` there" : "replace the member"),
                    advise(Action.START_ETCD, member),
                    advise(addition(), member)));
        }
        return !member.hasLeader() && online() > 0
                ? Optional.of(advise(Action.REPAIR_LINKS, member)
                        .note("etcd %s has no contact with the leader%s; check its network"
                                .formatted(place(member), effect)))
                : Optional.empty();
    }

    /// Returns the action that adds or replaces a member.
    private Action addition() {
        return isManaged ? Action.ADD_ETCD : Action.MAINTAIN_ETCD;
    }

    private Advice advise(Action action, Member member) {
        List<String> hosts = hosts(member);
        return hosts.size() == 1 ? Advice.to(action).onHost(hosts.getFirst()) : Advice.to(action);
    }

    private String summary() {
        if (voters.isEmpty()) {
            return view.isCurrent() ? "available, but its members do not report their state" : "no member responds";
        }
        String members = voters.size() == 1 ? "1 member" : "%d of %d members online".formatted(online(), voters.size());
        String margin = spare() < 0
                ? "no majority"
                : spare() == 0 ? "survives no loss" : "survives the loss of %d".formatted(spare());
        String quota = findings.quotaBytes() == 0 ? "" : " of " + Sizes.human(findings.quotaBytes());
        return "%s, %s; %s%s used".formatted(members, margin, Sizes.human(findings.sizeBytes()), quota);
    }

    /// Returns why a host should not be stopped now: etcd would lose its majority. An etcd of one or two members is no
    /// obstacle, because it could never spare one.
    public Optional<String> drainObstacle(String host) {
        List<Member> online = voters.stream().filter(Member::hasLeader).toList();
        if (voters.size() < REDUNDANT_MEMBERS || online.stream().noneMatch(it -> isOn(it, host))) {
            return Optional.empty();
        }
        List<Member> others = voters.stream().filter(it -> !isOn(it, host)).toList();
        List<Member> lacking =
                others.stream().filter(it -> !it.hasLeader() || isDrained(it)).toList();
        if (others.size() - lacking.size() >= majority()) {
            return Optional.empty();
        }
        String remedies = lacking.stream()
                .map(it -> it.hasLeader() ? "resume " + hosts(it).getFirst() : "bring back etcd " + place(it))
                .collect(Collectors.joining(", "));
        return Optional.of("etcd would have %d of its %d members online on active hosts, and needs %d; %s"
                .formatted(
                        others.size() - lacking.size(),
                        voters.size(),
                        majority(),
                        remedies.isEmpty() ? "move members to other hosts" : remedies));
    }

    /// A member at the address of several hosts, as in a trial on one machine, belongs to none of them.
    private boolean isOn(Member member, String host) {
        return hosts(member).equals(List.of(host));
    }

    private boolean isDrained(Member member) {
        List<String> hosts = hosts(member);
        return hosts.size() == 1 && view.mode(hosts.getFirst()) != HostRecord.Mode.ACTIVE;
    }

    private String place(Member member) {
        List<String> hosts = hosts(member);
        return hosts.size() == 1 ? "on " + hosts.getFirst() : "at " + member.address();
    }

    private List<String> hosts(Member member) {
        return EtcdMembers.hostsAt(view, ip(member));
    }

    private static String ip(Member member) {
        try {
            return EtcdMembers.ip(member.address());
        } catch (IllegalArgumentException _) {
            return member.address();
        }
    }
}
