package dev.lockstep.image;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.filter.salvage.SalvageDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.Progress;
import dev.lockstep.block.quorum.QuorumDevice;
import java.time.Duration;
import java.util.List;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// A comparison of all data of a quorum's children.
///
/// @param repairs whether outdated and outvoted data is overwritten
/// @param prefer the child whose data is kept where no majority decides, or null
/// @param isRaw whether the caller confirms that the children are copies of one file, whatever they contain
@SuppressWarnings("InvalidBlockTag")
public record QuorumVerification(boolean repairs, @Nullable String prefer, boolean isRaw) {
    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(3);

    /// Runs the comparison. The findings for each child are then in [QuorumDevice#status()].
    ///
    /// @return the number of bytes for which the right data is unknown
    /// @throws BlockException also if a repair could mix images that were written separately
    public long run(QuorumDevice quorum, Progress progress) throws BlockException {
        String kept = prefer == null ? null : child(quorum, prefer).name();
        if (!repairs || isRaw || !storesMetadata(quorum)) {
            return quorum.verify(repairs, kept, progress);
        }
        if (quorum.verify(false, null, (done, total) -> progress.update(done, 2 * total)) > 0) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot repair the quorum: some sectors have no majority, so its files may be"
                            + " separate images with different layouts, which a repair would corrupt. Compare them with"
                            + " `lockstep img compare`, or pass -f raw if they began as copies of one file");
        }
        return quorum.verify(true, kept, (done, total) -> progress.update(total + done, 2 * total));
    }

    /// Returns the child with a file name, URI or node name.
    ///
    /// @throws BlockException if there is none
    public static ChildStatus child(QuorumDevice quorum, String name) throws BlockException {
        List<ChildStatus> children = quorum.status();
        return children.stream()
                .filter(child -> QuorumName.isSameChild(child.name(), name)
                        || child.child().node().equals(name))
                .findFirst()
                .orElseThrow(() -> new BlockException(
                        BlockException.Kind.INVALID,
                        "the quorum has no child '%s'; its children are %s"
                                .formatted(
                                        name,
                                        children.stream().map(ChildStatus::name).collect(Collectors.joining(", ")))));
    }

    /// Whether the children hold an image format, so that the vote covers the format's tables.
    private static boolean storesMetadata(QuorumDevice quorum) {
        for (ChildStatus child : quorum.status()) {
            if (child.state() != ChildStatus.State.FAILED
                    && child.state() != ChildStatus.State.OFFLINE
                    && mayHaveFormat(child.child().gate())) {
                return true;
            }
        }
        return false;
    }

    /// A child that hangs is not known to be raw.
    private static boolean mayHaveFormat(Gate child) {
        Gate readable = new Gate(new SalvageDevice(child, _ -> {}));
        try {
            return BackgroundCall.start(() -> ImageFormat.probe(readable, "")).joinWithin(PROBE_TIMEOUT)
                    != ImageFormat.RAW;
        } catch (BlockException _) {
            return true;
        }
    }
}
