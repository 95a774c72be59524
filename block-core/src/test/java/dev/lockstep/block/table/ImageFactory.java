package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.DiskFormat.Files;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Formats;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Creates and opens in-memory images of any format.
///
/// @param settings creation options, as passed to `-o`
/// @param below the backing image, or null
record ImageFactory(
        String format, String settings, @Nullable Gate below) {
    DiskFormat driver() {
        return Objects.requireNonNull(Formats.find(format));
    }

    /// Returns the bytes of a newly created image.
    byte[] create(long bytes) throws BlockException {
        Map<String, String> values = new HashMap<>();
        driver().settings().stream()
                .filter(setting -> setting.initial() != null)
                .forEach(setting -> values.put(setting.name(), String.valueOf(setting.initial())));
        for (String each : List.of(settings.split(",", -1))) {
            values.put(each.replaceAll("=.*", ""), each.replaceAll(".*=", ""));
        }
        RecordingDevice file = new RecordingDevice(new byte[0]);
        driver().create(new NewDisk(new Gate(file), "disk", bytes, values, new NoFiles()));
        return file.contents();
    }

    Image open(Gate file, boolean readOnly) throws BlockException {
        return driver().open(new SingleFile(file, readOnly, below));
    }

    private record SingleFile(
            Gate file, boolean readOnly, @Nullable Gate below) implements Parts {
        @Override
        public String filename() {
            return "disk";
        }

        @Override
        public String option(String name) {
            return "";
        }

        @Override
        public @Nullable Gate backing(String name, String format) {
            return name.isEmpty() ? null : below;
        }

        @Override
        public Gate extent(String name) throws BlockException {
            throw new BlockException(Kind.IO, "no file " + name);
        }
    }

    private record NoFiles() implements Files {
        @Override
        public void make(String name, Writing writing) throws BlockException {
            throw new BlockException(Kind.IO, "no file " + name);
        }

        @Override
        public void look(String name, Writing reading) throws BlockException {
            throw new BlockException(Kind.IO, "no file " + name);
        }
    }
}
