package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.OptionReader;
import java.io.IOException;
import java.util.Locale;

/// A raw image to create.
///
/// @param bytes the requested size, which is rounded up to a multiple of 512
/// @param announced whether `preallocation` was given
@SuppressWarnings("InvalidBlockTag")
public record NewRaw(long bytes, Preallocation preallocation, boolean announced, FileHints hints) implements NewImage {
    static final String HELP = """
          extent_size_hint=<size> - Extent size hint for the host file system (XFS)
          nocow=<bool>           - Turn off copy-on-write in the host file system (btrfs)
          preallocation=<str>    - off, falloc or full
          size=<size>            - Virtual disk size
        """;

    /// How space is allocated in advance.
    public enum Preallocation {
        OFF,
        FALLOC,
        FULL;

        /// Allocates all of a file that reads as zeroes.
        void apply(Gate file) throws BlockException {
            if (this == FALLOC) {
                file.zero(0, file.size(), WriteFlag.NONE);
            } else if (this == FULL) {
                Zeroes.write(0, file.size(), (at, zeroes) -> file.write(at, zeroes, WriteFlag.NONE));
            }
        }
    }

    /// Returns an image without preallocation.
    public static NewRaw sparse(long bytes) {
        return new NewRaw(bytes, Preallocation.OFF, false, new FileHints(false, 0));
    }

    static NewRaw read(OptionReader options) throws BlockException {
        if (options.has("backing_file")) {
            throw options.invalid("a raw image cannot have a backing file; omit -b");
        }
        boolean announced = options.has("preallocation");
        Preallocation preallocation = options.choice("preallocation", Preallocation.class, Preallocation.OFF);
        FileHints hints = FileHints.read(options);
        long bytes = options.bytes("size", -1);
        options.finish();
        if (bytes < 0) {
            throw options.invalid("SIZE is missing; specify the size of the image");
        }
        return new NewRaw(bytes, preallocation, announced, hints);
    }

    @Override
    public String announcement(String file) {
        return "Formatting '%s', fmt=raw size=%d%s"
                .formatted(
                        file,
                        bytes,
                        announced ? " preallocation=" + preallocation.name().toLowerCase(Locale.ROOT) : "");
    }

    @Override
    public void write(ImageFiles files) throws IOException {
        long length = (bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES;
        Gate gate = files.file();
        hints.apply(files);
        if (!files.isResizable()) {
            useFixed(gate, length);
        } else {
            if (gate.size() > 0) {
                gate.resize(0);
            }
            gate.resize(length);
            preallocation.apply(gate);
        }
    }

    /// Uses a device of fixed size. Its first sector is zeroed so that it is not probed as another format.
    private static void useFixed(Gate gate, long length) throws BlockException {
        if (gate.size() < length) {
            throw new BlockException(
                    Kind.NO_SPACE,
                    "%s has only %d of the %d bytes, and its size is fixed"
                            .formatted(gate.description(), gate.size(), length));
        }
        gate.zero(0, Math.min(SECTOR_BYTES, gate.size()), WriteFlag.NONE);
    }
}
