package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Setting;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;

/// Makes an image in a file that is open already, and touches no other.
///
/// @param filename of that file
public record OneFileImage(Gate file, String filename) implements DiskFormat.Files {
    /// Makes it in place of what the file held.
    ///
    /// @param given values of the format's settings, as [NewDisk] has them
    /// @throws BlockException also if one is none of the format's
    public void create(DiskFormat format, long bytes, Map<String, String> given) throws BlockException {
        Map<String, String> settings = new HashMap<>(given);
        for (Setting setting : format.settings()) {
            settings.computeIfAbsent(setting.name(), _ -> setting.initial());
        }
        for (String name : given.keySet()) {
            if (format.settings().stream().noneMatch(setting -> setting.name().equals(name))) {
                throw new BlockException(
                        Kind.INVALID,
                        "%s images have no '%s': leave it out".formatted(format.name(), name.replace('_', '-')));
            }
        }
        format.create(new NewDisk(file, filename.substring(filename.lastIndexOf('/') + 1), bytes, settings, this));
    }

    @Override
    public void make(String name, Writing writing) throws BlockException {
        throw new BlockException(
                Kind.UNSUPPORTED, "this image would need the file '%s' too: make it with img create".formatted(name));
    }

    @Override
    public void look(String name, Writing reading) throws BlockException {
        Options other = Options.EMPTY
                .with("driver", "file")
                .with("filename", ImageName.relativeTo(filename, name))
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
