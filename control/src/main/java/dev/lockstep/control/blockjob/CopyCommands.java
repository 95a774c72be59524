package dev.lockstep.control.blockjob;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveOptions;
import dev.lockstep.block.job.LiveOptions.Requests;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.job.MirrorWork;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.blockjob.TargetImages.Target;
import dev.lockstep.control.command.ActionKind;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Base;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.job.CopyMode;
import dev.lockstep.control.job.JobArguments;
import dev.lockstep.control.job.JobArguments.Failures;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.job.JobGuard;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The mirror and backup commands.
@SuppressWarnings("InvalidBlockTag")
public final class CopyCommands {
    private final Names names;
    private final JobCommands jobs;
    private final NodeCommands nodes;
    private final TargetRules rules;
    private final TargetImages images;

    /// The `sync` argument.
    enum AskedSync {
        TOP,
        FULL,
        NONE,
        INCREMENTAL,
        BITMAP
    }

    /// When a backup clears its bitmap.
    enum BitmapMode {
        ON_SUCCESS,
        NEVER,
        ALWAYS
    }

    /// The arguments that both mirror commands share.
    record Mirror(
            @Base JobArguments job,
            String device,
            @Nullable String replaces,
            AskedSync sync,
            @Argument(otherwise = "65536") long granularity,
            @Nullable Long bufSize,
            @Base Failures failures,
            @Argument(otherwise = "\"background\"") CopyMode copyMode,
            @Base TargetConsent consent) {}

    /// Arguments of `blockdev-mirror`.
    record NodeMirror(
            @Base Mirror mirror, String target, @Nullable String filterNodeName) {}

    /// Arguments of `drive-mirror`.
    record FileMirror(
            @Base Mirror mirror,
            @Base TargetImages.Place place,
            @Nullable String nodeName,
            @Argument(otherwise = "true") boolean unmap) {}

    /// The performance options of a backup.
    record Performance(
            @Argument("Advisory: permits copy offloading. Lockstep always reads and writes the data.") @Nullable
            Boolean useCopyRange,

            @Nullable Long maxWorkers,
            @Nullable Long maxChunk,

            @Argument("The minimum unit of copying: a power of two, clamped to 64 to 256 KiB.") @Nullable
            Long minClusterSize) {}

    /// The arguments that both backup commands share.
    record Backup(
            @Base JobArguments job,
            String device,
            AskedSync sync,
            @Nullable String bitmap,
            @Nullable BitmapMode bitmapMode,
            @Argument(otherwise = "false") boolean compress,
            @Base Failures failures,
            @Nullable String filterNodeName,
            @Argument(otherwise = "false") boolean discardSource,

            @Argument(
                    value = "Seconds that a guest's write waits for the target before the backup fails; 0 for no limit."
                            + " Only in Lockstep.",
                    otherwise = "20")
            long cbwTimeout,

            @Argument(
                    value =
                            "Whether to copy zeroes for blocks that no replica can read. `query-jobs` lists them in `lost`."
                                    + " Only in Lockstep.",
                    otherwise = "false")
            boolean zeroLost,

            @Nullable Performance xPerf,
            @Base TargetConsent consent) {}

    /// Arguments of `blockdev-backup`.
    record NodeBackup(@Base Backup backup, String target) {}

    /// Arguments of `drive-backup`.
    record FileBackup(@Base Backup backup, @Base TargetImages.Place place) {}

    public CopyCommands(TargetRules rules, JobCommands jobs) {
        this.names = rules.names();
        this.jobs = jobs;
        this.nodes = rules.nodes();
        this.rules = rules;
        this.images = new TargetImages(names, nodes, rules);
    }

    public List<ActionKind<?>> actions() {
        return List.of(
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_BACKUP,
                        "Starts a point-in-time backup of a disk in use to a node.",
                        NodeBackup.class,
                        asked -> new BackupAction(rules, jobs, asked.backup(), Sync.ALLOCATED, named(asked.target()))),
                new ActionKind<>(
                        ActionKind.Type.DRIVE_BACKUP,
                        "Starts a point-in-time backup of a disk in use to an image file.",
                        FileBackup.class,
                        asked -> new BackupAction(
                                rules,
                                jobs,
                                asked.backup(),
                                Sync.FULL,
                                (disk, sync) -> images.open(
                                        disk,
                                        sync,
                                        asked.place(),
                                        asked.backup().consent(),
                                        false,
                                        null))));
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action(
                        "blockdev-mirror",
                        NodeMirror.class,
                        asked -> start(asked.mirror(), named(asked.target()), asked.filterNodeName(), true)),
                Command.action("drive-mirror", FileMirror.class, this::mirror));
    }

    private TargetImages.Maker named(String target) {
        return (disk, _) -> {
            Node found = names.device(target);
            if (!found.equals(disk)) {
                checkTarget(found);
                names.exports().requireForeign(found, disk);
                if (found.device().size() < disk.device().size()) {
                    nodes.adoptExtension(found);
                }
            }
            return new Target(found, false);
        };
    }

    private void checkTarget(Node target) throws QmpException, BlockException {
        CheckpointUsers.requireNoBuffer(names.graph(), target);
        for (Node part : JobGuard.storageOf(names.graph(), target)) {
            jobs.requireFree(part.name(), part.name());
        }
        if (target.device().capabilities().readOnly()) {
            throw new QmpException(
                    "Node '%s' is read-only: reopen it for writing, or copy to another node".formatted(target.name()));
        }
        for (EdgeReport edge : names.graph().edges()) {
            Node above = edge.parent();
            if (edge.target().equals(target) && above != null && above.driver().equals("copy-before-write")) {
                throw new QmpException("Node '%s' is part of a backup: wait until it completes, or copy to another node"
                        .formatted(target.name()));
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
        start(
                asked.mirror(),
                (disk, sync) ->
                        images.open(disk, sync, asked.place(), asked.mirror().consent(), true, name),
                null,
                asked.unmap());
    }

    private void start(Mirror mirror, TargetImages.Maker maker, @Nullable String filterName, boolean unmap)
            throws IOException {
        Node source = names.belowTrackers(names.device(mirror.device()));
        String id = jobs.id(mirror.job(), mirror.device(), names);
        jobs.requireFree(source.name(), mirror.device());
        Node replaced = mirror.replaces() == null ? null : names.node(mirror.replaces());
        CheckpointUsers.requireNoBuffer(names.graph(), source);
        if (replaced != null) {
            CheckpointUsers.requireNoBuffer(names.graph(), replaced);
        }
        if (replaced != null && !shows(source, replaced)) {
            throw new QmpException(("Cannot replace '%s' by a node mirrored from '%s', because it cannot be guaranteed"
                            + " that doing so would not lead to an abrupt change of visible data")
                    .formatted(replaced.name(), source.name()));
        }
        int granularity = granularity(mirror.granularity());
        Sync sync = sync(mirror.sync(), source);
        LiveOptions options = options(names.graph(), id, sync.layers(), requests(mirror.bufSize()), filterName);
        jobs.requireUsable(source, false, EdgeReport.jobUser(id));
        Target target = maker.of(source, sync);
        if (target.node().equals(source)) {
            throw new QmpException("Can't mirror node into itself");
        }
        boolean isTargetEmpty = sync != Sync.FULL
                && !ReplicatedDisk.above(names.graph(), source).isEmpty()
                && !ReplicatedDisk.hasOwnData(new Gate(target.node().device()));
        JobGuard guard = guard(names, source, target.node());
        TargetCheck check = new TargetCheck(rules, source, target, mirror.consent(), sync, sync == Sync.NONE);
        boolean isChecked = isChecked(check, target.node());
        nodes.switches().expectMirror(source, target.node());
        MirrorOptions how = new MirrorOptions(
                replaced,
                mirror.copyMode() == CopyMode.WRITE_BLOCKING,
                sync != Sync.FULL,
                granularity,
                unmap,
                (change, node) -> {
                    Node from = current(source);
                    if (replaced != null && !shows(from, current(replaced))) {
                        throw new BlockException(
                                Kind.DENIED,
                                ("Can no longer replace '%s' by '%s', because it can no longer"
                                                + " be guaranteed that doing so would not lead to an"
                                                + " abrupt change of visible data")
                                        .formatted(replaced.name(), node.name()));
                    }
                    Node complete = target.completion().of(change, node);
                    for (ReplicatedDisk disk : ReplicatedDisk.above(names.graph(), from)) {
                        if (sync != Sync.FULL && !(isTargetEmpty && isBackedByRest(complete, from, sync))) {
                            disk.compareAll();
                        }
                    }
                    for (Node below : names.graph().nodes()) {
                        if (replaced != null && below.bare() instanceof QuorumDevice quorum && shows(from, below)) {
                            quorum.expectMirror(complete.device());
                            change.orElse(() -> quorum.expectMirror(null));
                        }
                    }
                    return complete;
                });
        JobTerms terms = mirror.job().terms(mirror.failures(), null);
        MirrorWork work = new MirrorWork(options, source, target.node(), how, isChecked ? null : check::runIn);
        work.setListener(check::complete);
        List<Node> busy = new ArrayList<>(JobGuard.storageOf(names.graph(), target.node()));
        busy.add(source);
        jobs.promise(id, work);
        jobs.guard(id, guard, names);
        jobs.startPromised(id, JobCommands.MIRROR, terms, work, busy);
    }

    /// Begins the check of a mirror's target. If that fails, it closes a target that the command has opened.
    private boolean isChecked(TargetCheck check, Node target) throws IOException {
        try {
            return check.runBriefly();
        } catch (IOException e) {
            if (names.graph().isLeftToUsers(target)
                    && names.graph().users(target).isEmpty()) {
                names.graph().remove(target);
            }
            throw e;
        }
    }

    /// Returns the guard of a copy's target, and fails if a client uses the target. An export without clients may be a
    /// disk that the job restores.
    static JobGuard guard(Names names, Node source, Node target) throws QmpException {
        JobGuard guard = JobGuard.ofCopy(names.graph(), source, target);
        for (Node part : JobGuard.storageOf(names.graph(), target)) {
            for (ExportTable.Entry export : names.exports().connectedTo(part)) {
                guard.check(target, true, "export '%s'".formatted(export.id()));
            }
        }
        return guard;
    }

    /// Returns a node, or the node that a reopen has put in its place.
    private Node current(Node first) {
        Node named = names.graph().node(first.name());
        return named == null ? first : named;
    }

    /// Whether the backing image of a mirror's target is the image whose data the mirror does not copy.
    private boolean isBackedByRest(Node target, Node source, Sync sync) {
        Node rest = sync == Sync.NONE ? source : TargetImages.below(names.graph(), source);
        Node backing = TargetImages.below(names.graph(), target);
        return rest != null && backing != null && rest.filename().equals(backing.filename());
    }

    /// Whether `part` has the same content as `disk`, so that a copy of the disk may replace it.
    private boolean shows(Node disk, Node part) {
        Graph graph = names.graph();
        if (disk.equals(part)) {
            return true;
        } else if (!disk.driver().equals("quorum")) {
            Node below = NodeNames.isFilter(disk) ? NodeNames.below(graph, disk) : null;
            return below != null && shows(below, part);
        }
        // A damaged quorum child may be replaced only if nothing else reads it.
        return graph.users(part).size() == 1
                && disk.children().values().stream()
                        .map(graph::target)
                        .anyMatch(child -> child != null && shows(child, part));
    }

    private Sync sync(AskedSync asked, Node source) throws QmpException {
        return switch (asked) {
            case FULL -> Sync.FULL;
            case TOP -> TargetImages.below(names.graph(), source) == null ? Sync.FULL : Sync.TOP;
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
        return new LiveOptions(graph, id, layers, requests, filterName == null ? "" : filterName, Drain.TIMEOUT);
    }
}
