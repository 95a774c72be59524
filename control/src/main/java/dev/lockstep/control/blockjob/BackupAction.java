package dev.lockstep.control.blockjob;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.BackupWork;
import dev.lockstep.block.job.JobGroup;
import dev.lockstep.block.job.LiveOptions;
import dev.lockstep.block.job.LiveOptions.Requests;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.blockjob.CopyCommands.AskedSync;
import dev.lockstep.control.blockjob.CopyCommands.BitmapMode;
import dev.lockstep.control.blockjob.CopyCommands.Performance;
import dev.lockstep.control.command.TransactionAction;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.job.JobGuard;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The transaction action that fixes a backup's point in time and starts its job.
final class BackupAction implements TransactionAction {
    private final Names names;
    private final TargetRules rules;
    private final JobCommands jobs;
    private final CopyCommands.Backup asked;
    private final Sync topAlone;
    private final TargetImages.Maker maker;
    private @Nullable JobGroup group;
    private String id = "";
    private List<Node> copies = List.of();
    private @Nullable BackupWork work;
    private @Nullable JobGuard guard;
    private @Nullable TargetCheck check;

    /// @param topAlone the meaning of `sync=top` for a disk without a backing image
    BackupAction(
            TargetRules rules, JobCommands jobs, CopyCommands.Backup asked, Sync topAlone, TargetImages.Maker maker) {
        this.names = rules.names();
        this.rules = rules;
        this.jobs = jobs;
        this.asked = asked;
        this.topAlone = topAlone;
        this.maker = maker;
    }

    @Override
    public void join(JobGroup others) {
        others.expect();
        group = others;
    }

    @Override
    public List<Node> prepare() throws IOException {
        Node source = names.device(asked.device());
        id = jobs.id(asked.job(), asked.device(), names);
        jobs.promise(id);
        try {
            BackupWork made = work(source);
            work = made;
            Objects.requireNonNull(check).run();
            return made.touched();
        } catch (IOException e) {
            abandon();
            throw e;
        }
    }

    private BackupWork work(Node source) throws IOException {
        CheckpointUsers.requireNoCommit(names.graph(), source);
        if (asked.discardSource()) {
            CheckpointUsers.requireNoBuffer(names.graph(), source);
        }
        Sync sync = sync(source);
        if (asked.cbwTimeout() < 0 || asked.cbwTimeout() > Integer.MAX_VALUE) {
            throw new QmpException("Parameter 'cbw-timeout' expects seconds from 0 to %d".formatted(Integer.MAX_VALUE));
        }
        Capabilities can = source.device().capabilities();
        if (asked.discardSource() && (can.readOnly() || can.discard() != Support.NATIVE)) {
            throw new QmpException(
                    ("Cannot use 'discard-source': node '%s' does not accept discards. Open it writable with"
                                    + " discard=unmap, or omit the option")
                            .formatted(source.name()));
        }
        LiveOptions options =
                CopyCommands.options(names.graph(), id, sync.layers(), requests(asked.xPerf()), asked.filterNodeName());
        jobs.requireUsable(source, false, EdgeReport.jobUser(id));
        TargetImages.Target opened = maker.of(source, sync);
        Node target = opened.node();
        if (target.equals(source)) {
            throw new QmpException("Source and target cannot be the same");
        }
        check = new TargetCheck(rules, source, opened, asked.consent(), sync, isByBitmap());
        copies = JobGuard.storageOf(names.graph(), target);
        // A fleecing image is meant to be exported, perhaps for discards.
        boolean isFleecing = names.graph().isAbove(target, source)
                || (sync == Sync.NONE && TargetImages.below(names.graph(), target) != null);
        guard = isFleecing ? null : CopyCommands.guard(names, source, target);
        Long least = asked.xPerf() == null ? null : asked.xPerf().minClusterSize();
        return new BackupWork(
                options,
                source,
                target,
                new BackupWork.Settings(
                        asked.compress(),
                        asked.discardSource(),
                        least == null ? 0 : least,
                        Duration.ofSeconds(asked.cbwTimeout()),
                        asked.zeroLost()));
    }

    @Override
    public void apply(Change change) throws IOException {
        BackupWork begun = Objects.requireNonNull(work);
        BackupWork.Ended thaw = asked.bitmap() == null ? _ -> {} : select(change, begun, asked.bitmap());
        begun.setListener(whole -> {
            thaw.tell(whole);
            if (whole) {
                Objects.requireNonNull(check).complete();
            }
        });
        begun.begin(change);
    }

    private static Requests requests(@Nullable Performance wanted) throws QmpException {
        Requests some = Requests.DEFAULT;
        if (wanted == null) {
            return some;
        }
        long bytes = Objects.requireNonNullElse(wanted.maxChunk(), 0L);
        long most = Objects.requireNonNullElse(wanted.maxWorkers(), (long) some.most());
        if (bytes < 0 || most < 1) {
            throw new QmpException(
                    "Parameter 'x-perf' allows no request: give 'max-workers' from 1 and 'max-chunk' from 0");
        }
        return Requests.near(bytes == 0 ? some.bytes() : bytes, most);
    }

    private Sync sync(Node source) throws QmpException {
        if (isByBitmap() && asked.bitmap() == null) {
            throw new QmpException(
                    "must provide a valid bitmap name for '%s' sync mode".formatted(JobCommands.name(asked.sync())));
        }
        if (asked.sync() == AskedSync.INCREMENTAL && mode() != BitmapMode.ON_SUCCESS) {
            throw new QmpException("Bitmap sync mode must be 'on-success' when using sync mode 'incremental'");
        }
        if (asked.bitmap() == null && asked.bitmapMode() != null) {
            throw new QmpException("Cannot specify bitmap sync mode without a bitmap");
        }
        return switch (asked.sync()) {
            case FULL, INCREMENTAL, BITMAP -> Sync.FULL;
            case TOP -> TargetImages.below(names.graph(), source) == null ? topAlone : Sync.TOP;
            case NONE -> Sync.NONE;
        };
    }

    private boolean isByBitmap() {
        return asked.sync() == AskedSync.INCREMENTAL || asked.sync() == AskedSync.BITMAP;
    }

    private BitmapMode mode() {
        return Objects.requireNonNullElse(asked.bitmapMode(), BitmapMode.ON_SUCCESS);
    }

    /// Freezes the backup's bitmap and, for an incremental backup, limits the copy to it. What a failed job did not
    /// copy stays dirty.
    ///
    /// @return the step that thaws the bitmap
    private BackupWork.Ended select(Change change, BackupWork begun, String name) throws IOException {
        DirtyBitmaps bitmaps = names.device(asked.device()).bitmaps();
        DirtyBitmap bitmap = bitmaps.find(name);
        if (bitmap == null) {
            throw new QmpException("Bitmap '%s' could not be found".formatted(name));
        }
        checkMode();
        ClusterBitmap marked = bitmap.freeze();
        change.orElse(() -> bitmaps.thaw(bitmap, null));
        long granularity = bitmap.granularity();
        if (isByBitmap()) {
            begun.copyOnly(marked, granularity);
        }
        BitmapMode mode = mode();
        return whole -> {
            boolean synced = mode == BitmapMode.ALWAYS || (whole && mode == BitmapMode.ON_SUCCESS);
            bitmaps.thaw(bitmap, synced ? begun.left(granularity) : null);
        };
    }

    private void checkMode() throws QmpException {
        AskedSync sync = asked.sync();
        if (asked.bitmapMode() == null && sync != AskedSync.INCREMENTAL) {
            throw new QmpException("Bitmap sync mode must be given when providing a bitmap");
        }
        if (sync == AskedSync.NONE) {
            throw new QmpException("sync mode 'none' does not produce meaningful bitmap outputs");
        }
        if (mode() == BitmapMode.NEVER && sync != AskedSync.BITMAP) {
            throw new QmpException("Bitmap sync mode 'never' has no meaningful effect when combined with sync mode '%s'"
                    .formatted(JobCommands.name(sync)));
        }
    }

    @Override
    public void succeeded() {
        if (guard != null) {
            jobs.guard(id, guard, names);
        }
        jobs.startPromised(
                id, "backup", asked.job().terms(asked.failures(), group), Objects.requireNonNull(work), copies);
    }

    @Override
    public void abandon() throws BlockException {
        jobs.release(id);
        if (work != null) {
            work.discard();
        }
    }
}
