package dev.lockstep.control;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveOptions;
import dev.lockstep.block.job.LiveOptions.Requests;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.job.MirrorWork;
import dev.lockstep.control.JobArguments.Failures;
import dev.lockstep.control.TargetImages.Target;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Begins jobs that copy disks while guests use them.
final class CopyCommands {
    /// The type of jobs that mirror.
    static final String MIRROR = "mirror";

    private final Names names;
    private final JobCommands jobs;
    private final NodeCommands nodes;
    private final TargetImages images;

    /// What of a disk is copied, as it is asked for.
    enum AskedSync {
        TOP,
        FULL,
        NONE,
        INCREMENTAL,
        BITMAP
    }

    /// What becomes of the bitmap of a backup.
    enum BitmapMode {
        ON_SUCCESS,
        NEVER,
        ALWAYS
    }

    /// When the target of a mirror is written.
    enum CopyMode {
        BACKGROUND,
        WRITE_BLOCKING
    }

    /// What mirrors take, wherever the copy goes.
    record Mirror(
            @Base JobArguments job,

            @Argument("The disk to copy: an export, or a node.")
            String device,

            @Argument("A node that the target takes the place of in the end, instead of the disk.") @Nullable
            String replaces,

            @Argument("What is copied: all, the top image's own data, or what is written from now on."
                    + " The others are for backups.")
            AskedSync sync,

            @Argument(
                    value = "How many bytes are copied again where the guest writes one, a power of two.",
                    otherwise = "65536")
            long granularity,

            @Argument("How many bytes are under way at once, at most.") @Nullable
            Long bufSize,

            @Base Failures failures,

            @Argument(value = "Whether the guest's writes wait for the target too.", otherwise = "\"background\"")
            CopyMode copyMode) {}

    /// Arguments of `blockdev-mirror`.
    record NodeMirror(
            @Base Mirror mirror,
            @Argument("The node to copy it to.") String target,

            @Argument("What the job's filter above the disk is called.") @Nullable
            String filterNodeName) {}

    /// Arguments of `drive-mirror`.
    record FileMirror(
            @Base Mirror mirror,
            @Base TargetImages.Place place,

            @Argument("What the target's node is called.") @Nullable
            String nodeName,

            @Argument(value = "Whether zeroes may give up the target's space.", otherwise = "true")
            boolean unmap) {}

    /// How requests of a backup are made.
    record Performance(
            @Argument("Advisory: permits copy offloading. Lockstep always reads and writes the data.") @Nullable
            Boolean useCopyRange,

            @Argument("How many requests there are at once, at most.") @Nullable
            Long maxWorkers,

            @Argument("How long they are, at most.") @Nullable
            Long maxChunk,

            @Argument("How many bytes are copied at once at least, a power of two; it counts from 64 KiB to 256 KiB.")
            @Nullable
            Long minClusterSize) {}

    /// What backups take, wherever the copy goes.
    record Backup(
            @Base JobArguments job,

            @Argument("The disk to copy: an export, or a node.")
            String device,

            @Argument("What is copied: all, the top image's own data, what a bitmap says, or what is overwritten.")
            AskedSync sync,

            @Argument("A dirty bitmap. With `incremental` and `bitmap` it says what is copied, and"
                    + " it may begin anew with the backup.")
            @Nullable
            String bitmap,

            @Argument("When the bitmap is left with only what was not copied, and what was written"
                    + " since the backup began. `incremental` has `on-success`; else it goes with every bitmap.")
            @Nullable
            BitmapMode bitmapMode,

            @Argument(value = "Whether the target, a qcow2 image, keeps the data compressed.", otherwise = "false")
            boolean compress,

            @Base Failures failures,

            @Argument("What the job's filter above the disk is called.") @Nullable
            String filterNodeName,

            @Argument(
                    value =
                            "Whether what was copied is discarded on the disk: for a `snapshot-access`, which then frees its space.",
                    otherwise = "false")
            boolean discardSource,

            @Argument("How requests are made.") @Nullable Performance xPerf) {}

    /// Arguments of `blockdev-backup`.
    record NodeBackup(
            @Base Backup backup,
            @Argument("The node to copy it to.") String target) {}

    /// Arguments of `drive-backup`.
    record FileBackup(@Base Backup backup, @Base TargetImages.Place place) {}

    CopyCommands(Names names, NodeCommands nodes, JobCommands jobs) {
        this.names = names;
        this.jobs = jobs;
        this.nodes = nodes;
        this.images = new TargetImages(names, nodes);
    }

    List<ActionKind<?>> actions() {
        return List.of(
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_BACKUP,
                        "Copies a disk as it is now, while it is in use.",
                        NodeBackup.class,
                        asked -> new BackupAction(names, jobs, asked.backup(), named(asked.target()))),
                new ActionKind<>(
                        ActionKind.Type.DRIVE_BACKUP,
                        "Copies a disk as it is now to an image that is made for it.",
                        FileBackup.class,
                        asked -> new BackupAction(
                                names,
                                jobs,
                                asked.backup(),
                                (disk, sync) -> images.open(disk, sync, asked.place(), false, null))));
    }

    List<Command<?>> commands() {
        return List.of(
                Command.action(
                        "blockdev-mirror",
                        "Copies a disk to a node while it is in use, and then puts that in its place.",
                        NodeMirror.class,
                        asked -> start(asked.mirror(), named(asked.target()), asked.filterNodeName(), true)),
                Command.action(
                        "drive-mirror",
                        "Copies a disk to an image that is made for it, and then puts that in its place.",
                        FileMirror.class,
                        this::mirror));
    }

    private TargetImages.Maker named(String target) {
        return (disk, _) -> {
            Node found = names.device(target);
            if (!found.equals(disk)) {
                checkTarget(found);
                if (found.device().size() < disk.device().size()) {
                    nodes.adoptExtension(found);
                }
            }
            return new Target(found, (_, node) -> node);
        };
    }

    private void checkTarget(Node target) throws QmpException {
        jobs.requireFree(target.name(), target.name());
        if (target.device().capabilities().readOnly()) {
            throw new QmpException(
                    "Node '%s' is read-only: reopen it for writing, or copy to another".formatted(target.name()));
        }
        for (EdgeReport edge : names.graph().edges()) {
            Node above = edge.parent();
            if (edge.target().equals(target) && above != null && above.driver().equals("copy-before-write")) {
                throw new QmpException(
                        "Node '%s' is part of a backup: wait for its end, or copy to another".formatted(target.name()));
            }
        }
    }

    private void mirror(FileMirror asked) throws IOException {
        String name = asked.nodeName();
        if (asked.mirror().replaces() != null && name == null) {
            throw new QmpException("a node-name must be provided when replacing a named node of the graph");
        } else if (name != null) {
            NodeCommands.checkName(name);
        }
        start(asked.mirror(), (disk, sync) -> images.open(disk, sync, asked.place(), true, name), null, asked.unmap());
    }

    private void start(Mirror mirror, TargetImages.Maker maker, @Nullable String filterName, boolean unmap)
            throws IOException {
        Node source = names.belowTrackers(names.device(mirror.device()));
        String id = jobs.id(mirror.job(), mirror.device(), names);
        jobs.requireFree(source.name(), mirror.device());
        Node replaced = mirror.replaces() == null ? null : names.node(mirror.replaces());
        if (replaced != null && !shows(source, replaced)) {
            throw new QmpException(("Cannot replace '%s' by a node mirrored from '%s', because it cannot be guaranteed"
                            + " that doing so would not lead to an abrupt change of visible data")
                    .formatted(replaced.name(), source.name()));
        }
        int granularity = granularity(mirror.granularity());
        Sync sync = sync(mirror.sync(), source);
        LiveOptions options = options(names.graph(), id, sync.layers(), requests(mirror.bufSize()), filterName);
        Target target = maker.of(source, sync);
        if (target.node().equals(source)) {
            throw new QmpException("Can't mirror node into itself");
        }
        MirrorOptions how = new MirrorOptions(
                replaced,
                mirror.copyMode() == CopyMode.WRITE_BLOCKING,
                sync != Sync.FULL,
                granularity,
                unmap,
                (change, node) -> {
                    if (replaced != null && !shows(source, replaced)) {
                        throw new BlockException(
                                Kind.DENIED,
                                ("Can no longer replace '%s' by '%s', because it can no longer"
                                                + " be guaranteed that doing so would not lead to an"
                                                + " abrupt change of visible data")
                                        .formatted(replaced.name(), node.name()));
                    }
                    return target.completion().of(change, node);
                });
        jobs.start(
                id,
                MIRROR,
                mirror.job().terms(mirror.failures(), null),
                new MirrorWork(options, source, target.node(), how),
                List.of(source, target.node()));
    }

    /// Whether whoever reads a part of a disk reads what the disk has, so that a copy of the disk
    /// can take its place.
    private boolean shows(Node disk, Node part) {
        Graph graph = names.graph();
        if (disk.equals(part)) {
            return true;
        } else if (!disk.driver().equals("quorum")) {
            Node below = NodeNames.isFilter(disk) ? NodeNames.below(graph, disk) : null;
            return below != null && shows(below, part);
        }
        // A copy that is damaged is to be repaired, which nobody else may see.
        return graph.users(part).size() == 1
                && disk.children().values().stream()
                        .map(graph::target)
                        .anyMatch(child -> child != null && shows(child, part));
    }

    private Sync sync(AskedSync asked, Node source) throws QmpException {
        return switch (asked) {
            case FULL -> Sync.FULL;
            case TOP -> images.below(source) == null ? Sync.FULL : Sync.TOP;
            case NONE -> Sync.NONE;
            case INCREMENTAL, BITMAP ->
                throw new QmpException("Sync mode '%s' not supported".formatted(JobCommands.name(asked)));
        };
    }

    /// @param asked 0 for the default, as in QEMU
    private static int granularity(long asked) throws QmpException {
        if (asked != 0 && (asked < 512 || asked > 64 << 20)) {
            throw new QmpException("Parameter 'granularity' expects a value in range [512B, 64MB]");
        } else if (Long.bitCount(asked) > 1) {
            throw new QmpException("Parameter 'granularity' expects a power of 2");
        }
        return asked == 0 ? MirrorOptions.GRANULARITY_DEFAULT : (int) asked;
    }

    private static Requests requests(@Nullable Long buffer) throws QmpException {
        if (buffer != null && buffer < 0) {
            throw new QmpException("Parameter 'buf-size' is negative: give a number of bytes, or 0 for the default");
        }
        return buffer == null || buffer == 0
                ? Requests.DEFAULT
                : Requests.near(buffer, buffer / Requests.DEFAULT.bytes());
    }

    static LiveOptions options(Graph graph, String id, int layers, Requests requests, @Nullable String filterName)
            throws QmpException {
        if (filterName != null) {
            NodeCommands.checkName(filterName);
        }
        return new LiveOptions(graph, id, layers, requests, filterName == null ? "" : filterName, Daemon.PATIENCE);
    }
}
