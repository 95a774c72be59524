package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;

/// The open file that receives a new image, and access to the image's other files.
@SuppressWarnings("InvalidBlockTag")
public interface ImageFiles extends DiskFormat.Files {
    /// The writable file or device that holds the image's header.
    Gate file();

    /// The name of that file, as it was given.
    String filename();

    /// Whether [#file] can have any size. A block device or an NBD export cannot.
    default boolean isResizable() {
        return true;
    }

    /// Opens the external data file of a qcow2 image for `writing`. A file is emptied; a device or an export keeps
    /// its contents.
    default void withDataFile(String name, Writing writing) throws BlockException {
        make(name, data -> {
            boolean _ = FreshFile.empty(data, 0);
            writing.to(data);
        });
    }
}
