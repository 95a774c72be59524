package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Edge;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.text.ShellWords;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// The driver `repagent`: a filter that replicates a disk to a hub.
///
/// | option | meaning |
/// |---|---|
/// | `agent` | the ID of a `repagent` object |
/// | `volume` | the disk's name on the hub |
/// | `file` | the disk |
/// | `log` | the write-intent bitmap's file; by default the current image's name plus `.repagent` |
/// | `decrypt` | allows an encrypted disk, which the hub stores as plain text |
@SuppressWarnings("InvalidParam") // The comment names an option.
record RepagentOpener(Function<String, @Nullable DiskAgent> agents) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        String id = options.text("agent");
        String volume = options.text("volume");
        String log = options.textOrNull("log");
        boolean decrypt = options.bool("decrypt", false);
        Edge file = options.guarded("file");
        DiskAgent agent = agents.apply(id);
        if (agent == null) {
            throw options.invalid("there is no agent '%s': add --object repagent,id=%s,name=...,hub=..."
                    .formatted(id, ShellWords.quoted(id)));
        }
        return () -> {
            Node disk = file.node();
            if (!decrypt && disk != null) {
                EncryptionRule.checkPlainTarget(
                        disk,
                        "the hub",
                        "Put the repagent node below the luks node of a LUKS image, or give it decrypt=true");
            }
            Path image = Path.of(file.filename());
            Path place = log == null ? DiskAgent.defaultBitmap(volume, image) : Path.of(log);
            // Only a disk that has been moved there has a bitmap in the state directory.
            if (log == null && !Files.isRegularFile(image) && !Files.exists(place)) {
                throw options.invalid(
                        "the disk is not a local file; pass log=FILE to choose where the agent stores its "
                                + "write-intent bitmap");
            }
            BlockDevice device = agent.protect(volume, file.gate(), place, image);
            if (log == null && device instanceof ReplicatedDisk replicated) {
                replicated.keepBitmapWithImage();
            }
            return device;
        };
    }
}
