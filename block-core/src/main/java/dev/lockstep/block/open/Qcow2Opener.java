package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.Qcow2Options.LazyRefcounts;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.snapshot.SnapshotList;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The driver `qcow2`, with QEMU's options.
///
/// | option | meaning |
/// |---|---|
/// | `file` | the image file |
/// | `backing`, `data-file` | the backing image and the external data file; by default those that
/// the image names |
/// | `lazy-refcounts` | on or off; by default as in the image |
/// | `pass-discard-request` | passes guest discards to the file; by default as `discard` |
/// | `pass-discard-snapshot` | discards clusters freed by deleting a snapshot; on by default |
/// | `pass-discard-other` | discards other freed clusters; off by default |
/// | `discard-no-unref` | keeps discarded clusters allocated; off by default |
/// | `mapping-log` | off: a kill of the process may lose unflushed writes, as in QEMU (not in QEMU) |
/// | `cache-size`, `l2-cache-size`, `l2-cache-entry-size` | see [Qcow2Options] |
/// | `refcount-cache-size`, `cache-clean-interval` | see [Qcow2Options] |
/// | `load-snapshot`, or its `.id` and `.name` | opens an internal snapshot read-only (not in QEMU)
/// |
/// | `encrypt.key-secret` | the secret with the password of an encrypted image |
/// | `encrypt.format` | `luks`; optional |
/// | `overlap-check` | validated only; the allocator always rejects overlaps |
record Qcow2Opener(LuksOpener luks) implements Opener {
    private static final List<String> OVERLAP_CHECKS = List.of(
            "main-header",
            "active-l1",
            "active-l2",
            "refcount-table",
            "refcount-block",
            "snapshot-table",
            "inactive-l1",
            "inactive-l2",
            "bitmap-directory");

    private static final long UINT32_MAX = (1L << 32) - 1;

    /// The supported encryption formats.
    private enum Encryption {
        LUKS
    }

    /// QEMU's templates for `overlap-check`.
    private enum OverlapTemplate {
        NONE,
        CONSTANT,
        CACHED,
        ALL
    }

    @Override
    public Opening read(NodeOptions options) throws BlockException {
        Edge file = options.storage("file");
        ImpliedEdge backing = options.backing();
        ImpliedEdge dataFile = options.dataFile();
        Qcow2Options how = options(options);
        OptionReader encrypt = options.group("encrypt");
        byte[] password = isEncrypted(encrypt) ? luks.password(encrypt) : null;
        boolean readOnly = options.common().readOnly();
        Snapshot snapshot = snapshot(options);
        Opening opening = () -> {
            Header header = Qcow2Device.header(file.gate());
            SnapshotEntry loaded = snapshot.find(file.gate());
            Gate below = backing(backing, header);
            Gate data = dataFile(dataFile, header);
            Qcow2Options all = password == null ? how : unlocked(how, file.gate(), header, password);
            return loaded == null
                    ? Qcow2Device.open(file.gate(), below, data, all, readOnly)
                    : Qcow2Device.openSnapshot(file.gate(), below, data, all, loaded);
        };
        return options.bool("mapping-log", true)
                ? opening
                : () -> ScopedValue.where(MappingLog.OMITTED, true).call(opening::open);
    }

    private static boolean isEncrypted(OptionReader encrypt) throws BlockException {
        boolean named = encrypt.has("format");
        if (named) {
            Encryption _ = encrypt.choice("format", Encryption.class, Encryption.LUKS);
        }
        return named || encrypt.has("key-secret");
    }

    private static Qcow2Options unlocked(Qcow2Options how, Gate file, Header header, byte[] password)
            throws BlockException {
        EncryptionExtension where = header.encryption();
        if (where == null) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: the image is not encrypted; remove the encrypt options".formatted(file.description()));
        }
        return how.with(LuksVolume.unlock(file, where.offset(), password).cipher());
    }

    /// Finds the requested snapshot in an image. Returns null if none was requested.
    @FunctionalInterface
    private interface Snapshot {
        @Nullable
        SnapshotEntry find(Gate file) throws BlockException;
    }

    private static Snapshot snapshot(NodeOptions options) throws BlockException {
        String key = "load-snapshot";
        if (options.isGroup(key)) {
            OptionReader group = options.group(key);
            String id = group.textOrNull("id");
            String name = group.textOrNull("name");
            return file -> snapshots(file).find(id, name);
        }
        String idOrName = options.textOrNull(key);
        return file -> idOrName == null ? null : snapshots(file).find(idOrName);
    }

    private static SnapshotList snapshots(Gate file) throws BlockException {
        return SnapshotList.read(file, Qcow2Device.header(file));
    }

    private static @Nullable Gate backing(ImpliedEdge edge, Header header) throws BlockException {
        return edge.open(orEmpty(header.backingFile()), orEmpty(header.backingFormat()), header);
    }

    private static @Nullable Gate dataFile(ImpliedEdge edge, Header header) throws BlockException {
        return header.has(Feature.EXTERNAL_DATA) || edge.isGiven()
                ? edge.open(orEmpty(header.externalDataFile()), "", header)
                : null;
    }

    private static String orEmpty(@Nullable String text) {
        return text == null ? "" : text;
    }

    private static Qcow2Options options(NodeOptions options) throws BlockException {
        readOverlapChecks(options);
        Qcow2Options defaults = Qcow2Options.DEFAULTS;
        return new Qcow2Options(
                options.has("lazy-refcounts")
                        ? options.bool("lazy-refcounts", false) ? LazyRefcounts.ON : LazyRefcounts.OFF
                        : LazyRefcounts.AS_IN_IMAGE,
                options.bool(
                        "pass-discard-request", options.common().inheritable().unmap()),
                options.bool("pass-discard-snapshot", defaults.passDiscardSnapshot()),
                options.bool("pass-discard-other", defaults.passDiscardOther()),
                options.bool("discard-no-unref", defaults.discardNoUnref()),
                options.bytes("cache-size", Qcow2Options.UNSPECIFIED),
                options.bytes("l2-cache-size", Qcow2Options.UNSPECIFIED),
                options.bytes("l2-cache-entry-size", Qcow2Options.UNSPECIFIED),
                options.bytes("refcount-cache-size", Qcow2Options.UNSPECIFIED),
                Duration.ofSeconds(options.number(
                        "cache-clean-interval",
                        0,
                        UINT32_MAX,
                        defaults.cacheCleanInterval().toSeconds())),
                null);
    }

    private static void readOverlapChecks(NodeOptions options) throws BlockException {
        if (options.isGroup("overlap-check")) {
            OptionReader group = options.group("overlap-check");
            OverlapTemplate _ = group.choice("template", OverlapTemplate.class, OverlapTemplate.CACHED);
            for (String check : OVERLAP_CHECKS) {
                boolean _ = group.bool(check, true);
            }
        } else {
            OverlapTemplate _ = options.choice("overlap-check", OverlapTemplate.class, OverlapTemplate.CACHED);
        }
    }
}
