package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.block.quorum.QuorumOptions;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.QuorumSettings;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.Consumer;

/// The driver `quorum`.
///
/// | option | meaning |
/// |---|---|
/// | `children` | the copies |
/// | `vote-threshold` | how many must agree; all by default |
/// | `read-pattern` | `checked` (one child; the default, not in QEMU), `quorum` (all) or `fifo` (the first) |
/// | `rewrite-corrupted` | `on` repairs a child that was outvoted, and `off` none; by default, checksums decide |
/// | `blkverify` | compares two children for a test; off by default |
/// | `resync` | `on` lets a read-only quorum update its children too (not in QEMU) |
/// | `io-timeout` | seconds after which a child that hangs is left out; 10 by default (not in QEMU) |
/// | `state` | the state file, or `off`; by default each child and the server have one (not in QEMU) |
/// | `prefer` | the child whose data is kept after a split brain (not in QEMU) |
///
/// @param listener receives events on a request's thread and must not block; events name children
///     by node name
public record QuorumOpener(Consumer<QuorumEvent> listener) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        boolean rewrites = options.bool("rewrite-corrupted", false);
        boolean resyncs = options.bool("resync", false);
        if (!options.bool("resync", true)) {
            throw options.invalid("a quorum always resynchronises a child that returns; omit resync=off");
        }
        int threshold = (int) options.number("vote-threshold", 1, QuorumDevice.CHILDREN_MAX, 0);
        ReadPattern pattern = options.choice("read-pattern", ReadPattern.class, ReadPattern.CHECKED);
        List<ChildSource> children = List.copyOf(
                options.copies("children", rewrites || resyncs, pattern != ReadPattern.FIFO && threshold != 1));
        QuorumOptions how = new QuorumOptions(
                threshold == 0 ? children.size() : threshold, pattern, rewrites, options.bool("blkverify", false));
        if (how.blkverify() && (children.size() != 2 || how.threshold() != 2)) {
            throw options.invalid(
                    "blkverify=on can only be set if there are exactly two files and vote-threshold is 2");
        }
        if (rewrites && pattern == ReadPattern.FIFO) {
            throw options.invalid("rewrite-corrupted=on cannot be used with read-pattern=fifo");
        }
        String state = Objects.requireNonNullElse(options.textOrNull("state"), how.blkverify() ? "off" : "on");
        if (state.isEmpty()) {
            throw options.invalid("'%s' is empty: name a file, or write off".formatted(options.whole("state")));
        }
        QuorumSettings settings = new QuorumSettings(
                how,
                rewrites || resyncs || !options.common().readOnly(),
                options.bool("rewrite-corrupted", true),
                Duration.ofSeconds(options.number(
                        "io-timeout", 1, Integer.MAX_VALUE, QuorumSettings.IO_TIMEOUT_DEFAULT.toSeconds())),
                !state.equals("off"),
                state.equals("on") || state.equals("off") ? null : Path.of(state),
                options.textOrNull("prefer"),
                HostStates.usual());
        return () -> QuorumDevice.open(options.common().nodeName(), settings, children, listener);
    }
}
