package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.Edge;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// The driver `repagent`: a disk that an agent protects.
///
///     agent     the id of a repagent object
///     volume    what the hub calls the disk
///     file      the disk
///     log       the file in which the agent remembers what the hub may lack; beside the disk's,
///               with `.repagent` appended, unless given
record RepagentOpener(Function<String, @Nullable DiskAgent> agents) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        String id = options.text("agent");
        String volume = options.text("volume");
        String log = options.textOrNull("log");
        Edge file = options.guarded("file");
        DiskAgent agent = agents.apply(id);
        if (agent == null) {
            throw options.invalid(
                    "there is no agent '%s': add --object repagent,id=%s,name=...,hub=...".formatted(id, id));
        }
        return () -> {
            Path image = Path.of(file.filename());
            if (log == null && !Files.isRegularFile(image)) {
                throw options.invalid(
                        "the disk is not a local file; pass log=FILE to choose where the agent stores its "
                                + "write-intent bitmap");
            }
            Path place = log == null ? Path.of(image + ".repagent") : Path.of(log);
            return agent.protect(volume, file.gate(), place);
        };
    }
}
