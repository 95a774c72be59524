package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import java.io.IOException;

/// The files of a new image that must fit into one open file.
///
/// @param filename the name of that file
public record OneFileImage(Gate file, String filename) implements ImageFiles {
    @Override
    public void make(String name, Writing writing) throws BlockException {
        throw new BlockException(
                Kind.UNSUPPORTED,
                "cannot create this image in one node: it also needs the file '%s'. Use 'lockstep img create'"
                        .formatted(name));
    }

    @Override
    public void look(String name, Writing reading) throws BlockException {
        Options other = new ImageSpec(ImageName.relativeTo(filename, name), "raw", false)
                .tree()
                .with("read-only", "on")
                .with("force-share", "on");
        try (OpenImage opened = OpenImage.open(other, Inherited.NOTHING, Drivers.all())) {
            reading.to(opened.connect(true));
        } catch (IOException e) {
            throw e instanceof BlockException known
                    ? known
                    : new BlockException(Kind.IO, String.valueOf(e.getMessage()), e);
        }
    }
}
