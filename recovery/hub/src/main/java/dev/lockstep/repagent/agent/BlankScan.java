package dev.lockstep.repagent.agent;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.repagent.DiskContent;
import java.io.IOException;
import java.io.InterruptedIOException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds out whether a volume's disk is blank. A device has no holes and can take hours, so such a scan runs in the
/// background, and a later handshake reports its result. Thread-safe.
final class BlankScan {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private final String volume;
    private final Gate disk;

    /// The background scan that is running or whose result is valid, or null.
    private volatile @Nullable Run current;

    BlankScan(String volume, Gate disk) {
        this.volume = volume;
        this.disk = disk;
    }

    /// Returns what is known after a bounded number of reads. Only the session's thread calls it.
    DiskContent content() {
        Run run = current;
        if (run != null) {
            return run.result;
        }
        if (BlankCheck.isBlank(disk, /* needsProof= */ true)) {
            return DiskContent.BLANK;
        }
        if (!BlankCheck.isBlank(disk, /* needsProof= */ false)) {
            return DiskContent.DATA;
        }
        run = new Run();
        current = run;
        Thread.ofVirtual().name("repagent-blank-scan").start(run::scan);
        return DiskContent.SCANNING;
    }

    /// Ends the background scan and discards its result, because the disk changes or is closed.
    void cancel() {
        // Each write of the guest calls this, and a volatile read is cheaper than a write.
        if (current != null) {
            current = null;
        }
    }

    private final class Run implements BlankCheck.Observer {
        volatile DiskContent result = DiskContent.SCANNING;

        void scan() {
            try {
                new BlankCheck(false, "--force to a failback's `lockstep hub accept`", this)
                        .requireZeroes(disk, "volume '%s'".formatted(volume), 0, disk.size());
                result = DiskContent.BLANK;
            } catch (IOException e) {
                LOG.debug("the scan for data has ended: {}", e.getMessage());
                result = DiskContent.DATA;
            }
        }

        @Override
        public void beforeRead() throws IOException {
            if (current != this) {
                throw new InterruptedIOException("it was cancelled");
            }
        }
    }
}
