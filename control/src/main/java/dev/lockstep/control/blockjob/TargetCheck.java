package dev.lockstep.control.blockjob;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.image.switches.CopyClaim;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Decides whether a mirror or a backup may write to its target, and keeps the target's [CopyClaim].
final class TargetCheck {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    /// How long the command that starts a mirror reads its target, before it leaves that to the job.
    private static final Duration COMMAND_TIME = Duration.ofSeconds(1);

    /// How long the command that starts a backup waits for one read of its target.
    private static final Duration READ_TIMEOUT = Duration.ofSeconds(20);

    private final TargetRules rules;
    private final Node source;
    private final TargetImages.Target target;
    private final TargetConsent consent;
    private final Sync sync;
    private final boolean isPartial;
    private final CopyClaim claim;

    private static final class TimeIsUp extends IOException {
        private static final long serialVersionUID = 1;
    }

    /// @param isPartial whether the job is meant to add to the data of an existing target
    TargetCheck(
            TargetRules rules,
            Node source,
            TargetImages.Target target,
            TargetConsent consent,
            Sync sync,
            boolean isPartial) {
        this.rules = rules;
        this.source = source;
        this.target = target;
        this.consent = consent;
        this.sync = sync;
        this.isPartial = isPartial;
        claim = new CopyClaim(rules.locate(source), rules.locate(target.node()));
    }

    /// Runs the whole check. A backup needs that before its point in time, as a guest's write goes to the target.
    void run() throws IOException {
        try {
            run(BlankCheck.Observer.NONE, READ_TIMEOUT);
        } catch (TimeIsUp e) {
            throw new IOException(
                    "cannot check that node '%s' is blank: it has not responded for %d s. Check its storage"
                            .formatted(target.node(), READ_TIMEOUT.toSeconds()),
                    e);
        }
    }

    /// Runs the check for a short time.
    ///
    /// @return false if the job must call [#runIn] before it writes
    boolean runBriefly() throws IOException {
        long deadline = System.nanoTime() + COMMAND_TIME.toNanos();
        BlankCheck.Observer untilDeadline = () -> {
            if (System.nanoTime() - deadline > 0) {
                throw new TimeIsUp();
            }
        };
        try {
            run(untilDeadline, COMMAND_TIME);
            return true;
        } catch (TimeIsUp _) {
            return false;
        }
    }

    /// Runs the whole check in a job, which can be paused and cancelled meanwhile.
    void runIn(LiveJob job) throws BlockException {
        try {
            run(() -> job.advance(0, 0), BackgroundCall.UNLIMITED);
        } catch (IOException e) {
            // The job table reduces the other kinds to their `strerror` text.
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    private void run(BlankCheck.Observer observer, Duration readTimeout) throws IOException {
        if (!consent.decrypt()) {
            Graph graph = rules.names().graph();
            Node base = sync == Sync.TOP ? TargetImages.below(graph, source) : null;
            EncryptionRule.checkAbove(source, base, target.node(), EncryptionRule.DECRYPT_ARGUMENT);
        }
        rules.nodes().switches().requireOutsidePair(rules.nodes().nodeNames().asChild(target.node()));
        requireNoOtherOverlay(observer);
        BlankCheck check = TargetConsent.check(consent.force(), observer);
        if (check.isForced() || (isPartial && !target.isNew())) {
            return;
        }
        if (!target.isNew() && !rules.isOwn(source, claim.storage())) {
            requireBlank(observer, readTimeout);
        }
        attempt(claim::take);
    }

    /// Reads the target on another thread, which is left behind if the target hangs.
    private void requireBlank(BlankCheck.Observer observer, Duration readTimeout) throws IOException {
        AtomicLong reads = new AtomicLong();
        AtomicBoolean isAbandoned = new AtomicBoolean();
        AtomicReference<@Nullable IOException> failure = new AtomicReference<>();
        BlankCheck check = TargetConsent.check(false, () -> {
            if (isAbandoned.get()) {
                throw new TimeIsUp();
            }
            reads.incrementAndGet();
            observer.beforeRead();
        });
        try {
            new Abandonment().run(readTimeout, reads::get, () -> {
                try {
                    rules.requireBlank(target.node(), check);
                } catch (IOException e) {
                    failure.set(e);
                }
            });
        } catch (BlockException e) {
            isAbandoned.set(true);
            throw e.kind() == Kind.TIMEOUT ? new TimeIsUp() : e;
        }
        IOException refusal = failure.get();
        if (refusal != null) {
            throw refusal;
        }
    }

    /// A blank target may have overlays, as the images of later incremental backups may be created in advance.
    private void requireNoOtherOverlay(BlankCheck.Observer observer) throws IOException {
        try {
            rules.nodes().requireChangeable(target.node());
        } catch (BlockException hasOverlay) {
            try {
                rules.requireBlank(target.node(), TargetConsent.check(false, observer));
            } catch (BlockException _) {
                throw hasOverlay;
            }
        }
    }

    /// Called when the job has succeeded. Its complete copy is from now on protected like any other data.
    void complete() {
        if (!QemuLink.isUsed()) {
            attempt(claim::release);
        }
    }

    private void attempt(IoAction<IOException> step) {
        try {
            step.run();
        } catch (IOException e) {
            LOG.warn("cannot record whether the copy in '{}' is complete: {}", target.node(), FileErrors.describe(e));
        }
    }
}
