package dev.lockstep.colo.store;

import dev.lockstep.block.Digests;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/// One slot of a state file, as text:
///
///     lockstep-state 1
///     sequence 17
///     standing FOLLOWING
///     pair 0123456789abcdef0123456789abcdef
///     generation 0123456789abcdef0123456789abcdef
///     epoch 4
///     open true
///     volatile-buffers false
///     ancestors 0123456789abcdef0123456789abcdef ...
///     owner 65536 0123456789abcdef0123456789abcdef
///     member a
///     membership 1 7 a in-sync=a,b ...
///     stamp 42
///     node 0123456789abcdef0123456789abcdef
///     checksums 12 30
///     snapshots 9
///     lease-ns 3000000000
///     bitmap 5
///     sizes vda:1073741824 vdb:16777216
///     storage 01234567 76543210
///     key 0123abcd
///     crc32c 89abcdef
///
/// Exactly these lines, in this order, each ended by a newline. `owner` is absent until a client has written through
/// the volume, and older releases ignore it. `member` and `membership` are absent in a pair. Older releases also omit
/// and ignore `stamp`, `node`, `checksums`, `snapshots`, `lease-ns`, `bitmap`, `sizes`, `storage` and `key`.
///
/// The checksum covers every byte before its own line. In its file empty
/// lines follow, up to [#BYTES], so that a slot keeps its size. Only very long names of members take it to
/// [#BYTES_MAX].
///
/// @param checksums the durable state of the checksum file, if the storing process maintains one
/// @param snapshotList the number of the snapshot journal's list of segments; 0 if there is none
/// @param leaseNanos the longest read lease that the node may have granted; 0 if it is unknown
/// @param bitmapLabel the label that the write-intent bitmap has reached; 0 if it is unknown
/// @param sizes the size in bytes of each disk whose image does not show it, by the disk's name
/// @param storage the [DiskMarks#digests] of the disks that a record has last described. They show which storage the
///     node may overwrite when its lock file is lost or damaged, or describes no disk
/// @param keyId the ID of the key that encrypts the disks; empty if there is none
public record Slot(
        long sequence,
        DurableRecord record,
        Optional<Ownership> owner,
        Optional<Enrolment> enrolment,
        long stamp,
        Optional<Nonce> node,
        Optional<ChecksumVersion> checksums,
        long snapshotList,
        long leaseNanos,
        long bitmapLabel,
        Map<String, Long> sizes,
        List<String> storage,
        String keyId) {
    private static final String MAGIC = "lockstep-state 1";
    private static final String CHECKSUM = "crc32c ";
    private static final Pattern SIZE = Pattern.compile("(\\S*):(\\d+)");

    /// 64 ancestors of 33 characters are 2112, and the other lines stay below 610 with a member's name of 64.
    /// That leaves 1370 for a membership record.
    static final int BYTES = 4096;

    /// Holds the longest name and the longest membership record.
    static final int BYTES_MAX = 2 * BYTES;

    /// Returns this slot with its record marked as an unclean shutdown.
    Slot opened() {
        return new Slot(
                sequence,
                record.opened(),
                owner,
                enrolment,
                stamp,
                node,
                checksums,
                snapshotList,
                leaseNanos,
                bitmapLabel,
                sizes,
                storage,
                keyId);
    }

    /// Whether the record holds only for the same disks in the same order: that of a member, or one that has buffers.
    boolean needsSameDisks() {
        boolean usesBuffers = record.role() == Role.SECONDARY || record.standing() == Standing.FAILING_OVER;
        return enrolment.isPresent() || (usesBuffers && record.open() && !record.volatileBuffers());
    }

    byte[] encode() {
        Identity identity = record.identity();
        StringBuilder text = new StringBuilder(MAGIC).append('\n');
        line(text, "sequence", sequence);
        line(text, "standing", record.standing());
        line(text, "pair", identity.pair());
        line(text, "generation", identity.generation());
        line(text, "epoch", identity.epoch());
        line(text, "open", record.open());
        line(text, "volatile-buffers", record.volatileBuffers());
        line(
                text,
                "ancestors",
                String.join(
                        " ", identity.ancestors().stream().map(Nonce::toString).toList()));
        owner.ifPresent(it -> line(text, "owner", it.term() + " " + it.group()));
        enrolment.ifPresent(it -> {
            line(text, "member", it.name());
            it.membership().ifPresent(membership -> line(text, "membership", membership.format()));
        });
        if (stamp != 0) {
            line(text, "stamp", stamp);
        }
        node.ifPresent(it -> line(text, "node", it));
        checksums.ifPresent(it -> line(text, "checksums", it.format()));
        if (snapshotList != 0) {
            line(text, "snapshots", snapshotList);
        }
        if (leaseNanos != 0) {
            line(text, "lease-ns", leaseNanos);
        }
        if (bitmapLabel != 0) {
            line(text, "bitmap", bitmapLabel);
        }
        if (!sizes.isEmpty()) {
            line(
                    text,
                    "sizes",
                    sizes.entrySet().stream()
                            .map(it -> it.getKey() + ":" + it.getValue())
                            .collect(Collectors.joining(" ")));
        }
        if (!storage.isEmpty()) {
            line(text, "storage", String.join(" ", storage));
        }
        if (!keyId.isEmpty()) {
            line(text, "key", keyId);
        }
        String body = text.toString();
        return (body + CHECKSUM + checksum(body) + "\n").getBytes(StandardCharsets.US_ASCII);
    }

    /// Returns the content of the slot's file.
    public byte[] padded() {
        byte[] text = encode();
        byte[] bytes = Arrays.copyOf(text, text.length <= BYTES ? BYTES : BYTES_MAX);
        Arrays.fill(bytes, text.length, bytes.length, (byte) '\n');
        return bytes;
    }

    /// Parses a slot. Returns empty if it is damaged.
    static Optional<Slot> decode(byte[] bytes) {
        if (bytes.length > BYTES_MAX) {
            return Optional.empty();
        }
        String text = new String(bytes, StandardCharsets.ISO_8859_1);
        int end = text.lastIndexOf(CHECKSUM);
        if (end < 0 || !text.startsWith(MAGIC + "\n")) {
            return Optional.empty();
        }
        String body = text.substring(0, end);
        if (!text.substring(end).stripTrailing().equals(CHECKSUM + checksum(body))) {
            return Optional.empty();
        }
        try {
            return Optional.of(parse(body));
        } catch (IllegalArgumentException malformed) {
            // The checksum is valid, so another program wrote this.
            return Optional.empty();
        }
    }

    private static Slot parse(String body) {
        Map<String, String> fields = new LinkedHashMap<>();
        for (String line : body.lines().toList()) {
            int space = line.indexOf(' ');
            if (space > 0) {
                fields.put(line.substring(0, space), line.substring(space + 1));
            }
        }
        List<Nonce> ancestors = new ArrayList<>();
        for (String ancestor : field(fields, "ancestors").split(" ", -1)) {
            if (!ancestor.isEmpty()) {
                ancestors.add(Nonce.parse(ancestor));
            }
        }
        Identity identity = new Identity(
                Nonce.parse(field(fields, "pair")),
                Nonce.parse(field(fields, "generation")),
                ancestors,
                Long.parseLong(field(fields, "epoch")));
        DurableRecord record = new DurableRecord(
                Standing.valueOf(field(fields, "standing")),
                identity,
                Boolean.parseBoolean(field(fields, "open")),
                Boolean.parseBoolean(field(fields, "volatile-buffers")));
        return new Slot(
                Long.parseLong(field(fields, "sequence")),
                record,
                Optional.ofNullable(fields.get("owner")).map(Slot::parseOwner),
                Optional.ofNullable(fields.get("member"))
                        .map(name -> new Enrolment(
                                name,
                                Optional.ofNullable(fields.get("membership")).map(Membership::parse))),
                Long.parseLong(fields.getOrDefault("stamp", "0")),
                Optional.ofNullable(fields.get("node")).map(Nonce::parse),
                Optional.ofNullable(fields.get("checksums")).map(ChecksumVersion::parse),
                Long.parseLong(fields.getOrDefault("snapshots", "0")),
                Long.parseLong(fields.getOrDefault("lease-ns", "0")),
                Long.parseLong(fields.getOrDefault("bitmap", "0")),
                SIZE.matcher(fields.getOrDefault("sizes", ""))
                        .results()
                        .collect(Collectors.toMap(it -> it.group(1), it -> Long.valueOf(it.group(2)), Math::max)),
                fields.containsKey("storage") ? List.of(fields.get("storage").split(" ")) : List.of(),
                fields.getOrDefault("key", ""));
    }

    private static Ownership parseOwner(String text) {
        int space = text.indexOf(' ');
        return new Ownership(
                Long.parseLong(text.substring(0, Math.max(space, 0))), Nonce.parse(text.substring(space + 1)));
    }

    private static String field(Map<String, String> fields, String name) {
        String value = fields.get(name);
        if (value == null) {
            throw new IllegalArgumentException("no line '" + name + "'");
        }
        return value;
    }

    private static void line(StringBuilder text, String name, Object value) {
        text.append(name).append(' ').append(value).append('\n');
    }

    private static String checksum(String body) {
        return HexFormat.of().toHexDigits(Digests.crc32c(StandardCharsets.ISO_8859_1.encode(body)));
    }
}
