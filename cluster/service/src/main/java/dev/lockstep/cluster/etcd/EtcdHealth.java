package dev.lockstep.cluster.etcd;

import dev.lockstep.cluster.advice.Note;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The health of etcd, as one host sees it.
///
/// @param writable whether etcd accepts changes: it responds, has a leader, and has no alarm
/// @param spareMembers how many more members it can lose and still have a majority
/// @param sizeBytes the size of the largest member's database; 0 if unknown
/// @param quotaBytes the size at which that member rejects changes; 0 if unknown
/// @param alarms the active alarms, such as `NOSPACE`
/// @param fault why etcd rejects changes although it responds, and the remedy; null if it does not. An outage is the
///     fault of the host's view instead
/// @param warnings what else needs attention, each with its remedy
/// @param summary one line that describes the members and the database. It states if a single member is all that
///     etcd has, which is not a warning
public record EtcdHealth(
        boolean writable,
        int spareMembers,
        long sizeBytes,
        long quotaBytes,
        List<String> alarms,
        List<Member> members,
        @Nullable Note fault,
        List<Note> warnings,
        String summary) {
    /// Whether etcd would lose its majority if a host stopped.
    public boolean dependsOn(String host) {
        return members.stream()
                        .filter(it -> it.online() && !it.learner() && it.hosts().equals(List.of(host)))
                        .count()
                > spareMembers;
    }

    /// A member of etcd.
    ///
    /// @param address its address for clients, or for peers if it has never started
    /// @param hosts the hosts of the cluster at that address
    /// @param online whether it responds and has a leader
    /// @param learner whether it lacks a vote
    public record Member(String address, List<String> hosts, boolean online, boolean leader, boolean learner) {}
}
