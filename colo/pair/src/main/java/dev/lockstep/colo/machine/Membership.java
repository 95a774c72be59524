package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The membership record of a volume. The arbiter holds it and changes it only by compare-and-swap, and each member
/// keeps a copy in its state file.
///
/// @param version increases by one with each change
/// @param inSync the members that have every acknowledged write. Only they may be promoted
/// @param newcomers the members that have never been in sync
/// @param minReplicas below how many members in sync writes wait; 0 for the default, or [#ALL]
/// @param writers the hosts whose clients may write; empty for all
/// @param snapshots empty until the volume's first snapshot
public record Membership(
        long version,
        String primary,
        List<Member> members,
        Set<String> inSync,
        Set<String> newcomers,
        int minReplicas,
        Set<String> writers,
        Optional<Snapshots> snapshots) {
    /// The state of a volume whose members may have journals.
    ///
    /// @param revertedAt the version of the record at which the last revert began or was abandoned; 0 for none
    /// @param revertTo the snapshot that the volume is being reverted to
    public record Snapshots(long revertedAt, Optional<Nonce> revertTo) {}

    /// The most members that a volume keeps. One more is allowed as a newcomer, so that a replica can move.
    public static final int MEMBERS_MAX = 5;

    /// The value of `minReplicas` that requires every member except newcomers.
    public static final int ALL = -1;

    /// The space for the text form in a slot of the state file. It holds six members with the longest names and
    /// IPv6 addresses.
    private static final int TEXT_BYTES_MAX = 5000;

    private static final int FIELDS = 7;
    private static final Pattern WRITER = Pattern.compile("[!-~&&[^,;]]+");

    /// @throws IllegalArgumentException if the record contradicts itself or is too large
    public Membership {
        members = List.copyOf(members);
        inSync = sorted(inSync);
        newcomers = sorted(newcomers);
        writers = sorted(writers);
        Set<String> names = members.stream().map(Member::name).collect(Collectors.toSet());
        check(names.size() == members.size(), "two members have the same name");
        check(
                members.stream().map(Member::monitor).distinct().count() == members.size(),
                "two members have the same address");
        check(
                members.size() <= MEMBERS_MAX + 1,
                "a volume has at most " + MEMBERS_MAX + " members, and one more while a replica moves");
        check(
                inSync.contains(primary) && names.containsAll(inSync) && names.containsAll(newcomers),
                "the record names an unknown member");
        check(
                minReplicas >= ALL && minReplicas <= members.size(),
                "the minimum number of replicas must be between 1 and the number of members");
        check(writers.stream().allMatch(WRITER.asMatchPredicate()), "the name of a host that may write is invalid");
        check(
                text(version, primary, members, inSync, newcomers, minReplicas, writers, snapshots)
                                .length()
                        <= TEXT_BYTES_MAX,
                "the members' names and addresses are too long together; use shorter ones");
    }

    /// Creates the record of a volume without snapshots.
    public Membership(
            long version,
            String primary,
            List<Member> members,
            Set<String> inSync,
            Set<String> newcomers,
            int minReplicas,
            Set<String> writers) {
        this(version, primary, members, inSync, newcomers, minReplicas, writers, Optional.empty());
    }

    private static void check(boolean valid, String message) {
        if (!valid) {
            throw new IllegalArgumentException(message);
        }
    }

    private static Set<String> sorted(Set<String> names) {
        return Collections.unmodifiableSet(new TreeSet<>(names));
    }

    /// Returns the first record of a volume whose only copy is on `founder`.
    public static Membership first(String founder, List<Member> members, int minReplicas) {
        Set<String> others = members.stream()
                .map(Member::name)
                .filter(name -> !name.equals(founder))
                .collect(Collectors.toSet());
        return new Membership(1, founder, members, Set.of(founder), others, minReplicas, Set.of());
    }

    /// Returns the member with a name.
    public Optional<Member> member(String name) {
        for (Member member : members) {
            if (member.name().equals(name)) {
                return Optional.of(member);
            }
        }
        return Optional.empty();
    }

    /// Returns how many members must be in sync for a write. The default is 1 for up to two members and 2 for more,
    /// not counting newcomers.
    public int minimum() {
        int established = members.size() - newcomers.size();
        return minReplicas == ALL ? established : minReplicas > 0 ? minReplicas : established > 2 ? 2 : 1;
    }

    /// Returns the next version, with another primary and in-sync set.
    public Membership next(String nextPrimary, Set<String> nextInSync) {
        return new Membership(
                version + 1,
                nextPrimary,
                members,
                nextInSync,
                without(newcomers, nextInSync),
                minReplicas,
                writers,
                snapshots);
    }

    /// Returns the next version, with a newcomer.
    public Membership adding(Member member) {
        List<Member> all = Stream.concat(members.stream(), Stream.of(member)).toList();
        Set<String> added = new TreeSet<>(newcomers);
        added.add(member.name());
        return new Membership(version + 1, primary, all, inSync, added, minReplicas, writers, snapshots);
    }

    /// Returns the next version, with the addresses that a list has for its members; empty if none differs.
    public Optional<Membership> withAddresses(List<Member> addresses) {
        List<Member> next = members.stream().map(it -> it.findIn(addresses)).toList();
        return next.equals(members)
                ? Optional.empty()
                : Optional.of(
                        new Membership(version + 1, primary, next, inSync, newcomers, minReplicas, writers, snapshots));
    }

    /// Returns the next version, without a member.
    public Membership removing(String name) {
        List<Member> rest =
                members.stream().filter(member -> !member.name().equals(name)).toList();
        return new Membership(
                version + 1,
                primary,
                rest,
                without(inSync, Set.of(name)),
                without(newcomers, Set.of(name)),
                minReplicas,
                writers,
                snapshots);
    }

    /// Returns the next version, with other settings.
    public Membership setting(int nextMinReplicas, Set<String> nextWriters) {
        return new Membership(
                version + 1, primary, members, inSync, newcomers, nextMinReplicas, nextWriters, snapshots);
    }

    /// Returns the next version, with another state of the snapshots.
    public Membership with(Snapshots next) {
        return new Membership(
                version + 1, primary, members, inSync, newcomers, minReplicas, writers, Optional.of(next));
    }

    /// Whether a revert has been abandoned or replaced. Its completion leaves `revertedAt` as it is.
    ///
    /// @param intended the record that stored the revert to `id`, or one that followed at once
    public boolean hasGivenUpRevert(Nonce id, Membership intended) {
        long began = intended.revertedAt();
        return revertedAt() != began
                || intended.revertTo().map(other -> !other.equals(id)).orElse(began == intended.version);
    }

    private long revertedAt() {
        return snapshots.map(Snapshots::revertedAt).orElse(0L);
    }

    /// Returns the snapshot that the volume is being reverted to.
    public Optional<Nonce> revertTo() {
        return snapshots.flatMap(Snapshots::revertTo);
    }

    private static Set<String> without(Set<String> names, Set<String> removed) {
        return names.stream().filter(name -> !removed.contains(name)).collect(Collectors.toSet());
    }

    /// Returns the record as one line, which etcd, the state file and the link protocol hold:
    ///
    ///     1 VERSION PRIMARY in-sync=A,B newcomers=C min=0 writers= members=A,LISTEN,MONITOR;B,...
    ///
    /// The first number is the version of this format. Format 2 adds ` reverted-at=VERSION revert-to=[ID]`.
    public String format() {
        return text(version, primary, members, inSync, newcomers, minReplicas, writers, snapshots);
    }

    private static String text(
            long version,
            String primary,
            List<Member> members,
            Set<String> inSync,
            Set<String> newcomers,
            int minReplicas,
            Set<String> writers,
            Optional<Snapshots> snapshots) {
        return String.join(
                        " ",
                        snapshots.isPresent() ? "2" : "1",
                        Long.toString(version),
                        primary,
                        "in-sync=" + String.join(",", inSync),
                        "newcomers=" + String.join(",", newcomers),
                        "min=" + minReplicas,
                        "writers=" + String.join(",", writers),
                        members.stream()
                                .map(it -> String.join(",", it.name(), it.listen(), it.monitor()))
                                .collect(Collectors.joining(";", "members=", "")))
                + snapshots
                        .map(it -> " reverted-at=" + it.revertedAt() + " revert-to="
                                + it.revertTo().map(Nonce::toString).orElse(""))
                        .orElse("");
    }

    /// Reads what [#format] writes.
    ///
    /// @throws IllegalArgumentException if the text is malformed
    public static Membership parse(String text) {
        List<String> words = List.of(text.split(" ", -1));
        boolean hasSnapshots = words.size() == FIELDS + 3 && words.getFirst().equals("2");
        check(
                hasSnapshots || (words.size() == FIELDS + 1 && words.getFirst().equals("1")),
                "not a membership record of format 1 or 2");
        List<Member> members = new ArrayList<>();
        for (String member : value(words.get(FIELDS), "members").split(";", -1)) {
            String[] parts = member.split(",", -1);
            check(parts.length == 3, "a member needs a name and two addresses");
            members.add(new Member(parts[0], parts[1], parts[2]));
        }
        return new Membership(
                Long.parseLong(words.get(1)),
                words.get(2),
                members,
                names(words.get(3), "in-sync"),
                names(words.get(4), "newcomers"),
                Integer.parseInt(value(words.get(5), "min")),
                names(words.get(6), "writers"),
                hasSnapshots
                        ? Optional.of(new Snapshots(
                                Long.parseLong(value(words.get(FIELDS + 1), "reverted-at")),
                                Optional.of(value(words.get(FIELDS + 2), "revert-to"))
                                        .filter(id -> !id.isEmpty())
                                        .map(Nonce::parse)))
                        : Optional.empty());
    }

    private static String value(String word, String key) {
        check(word.startsWith(key + "="), "'%s' is missing".formatted(key));
        return word.substring(key.length() + 1);
    }

    private static Set<String> names(String word, String key) {
        return Stream.of(value(word, key).split(",", -1))
                .filter(name -> !name.isEmpty())
                .collect(Collectors.toSet());
    }
}
