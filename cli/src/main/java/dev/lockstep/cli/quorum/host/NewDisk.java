package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import java.io.IOException;
import java.util.List;

/// The checks that the children of a new quorum must pass.
public final class NewDisk {
    private NewDisk() {}

    /// Fails unless all children open, and each is blank or resembles the others. It writes nothing.
    ///
    /// @param sources their paths and URIs
    /// @return the size of the quorum in bytes
    public static long requireCopies(List<String> sources) throws IOException {
        Options quorum = QuorumTree.withoutRepairs(OpenQuorum.tree(sources, sources.size()));
        try (OpenImage image = OpenImage.open(quorum, Inherited.NOTHING.withReadOnly(true), Drivers.all())) {
            return image.image().device().size();
        }
    }

    /// Fails for a format that a quorum with several hosts cannot have.
    public static void requireRaw(String format) throws IOException {
        if (!format.equals("raw")) {
            throw new IOException(
                    "a quorum with children on other hosts must be raw, not %s. Convert the disk with `lockstep img convert`"
                            .formatted(format));
        }
    }
}
