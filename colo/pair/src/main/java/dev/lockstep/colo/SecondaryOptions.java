package dev.lockstep.colo;

import dev.lockstep.block.Budgets;
import java.nio.file.Path;

/// The types of the options that only a secondary uses. `NodeOptions` takes them.
public final class SecondaryOptions {
    private SecondaryOptions() {}

    /// Where the checkpoint buffers are kept.
    public sealed interface Buffers {
        /// The value of `--buffers` that selects [Ram].
        String RAM = "ram";

        /// The free space below which [#isLowOnSpace] is true, in bytes.
        long FREE_BYTES_MIN = 16 << 20;

        /// Volatile buffers in memory.
        record Ram() implements Buffers {
            @Override
            public String toString() {
                return RAM;
            }
        }

        /// Volatile buffers in sparse files. The directory is created if it is missing.
        sealed interface Directory extends Buffers {
            /// Returns buffers in the directory `path`.
            static Directory of(Path path) {
                return new VolatileDirectory(path);
            }

            Path path();
        }

        /// Durable buffers in a directory, which is created if it is missing. Each before-image is
        /// synced before the disk is overwritten, so the checkpoint survives a restart.
        record Durable(Path path) implements Buffers {
            @Override
            public String toString() {
                return path.toString();
            }
        }

        /// Whether the file system of the buffers is nearly full.
        default boolean isLowOnSpace() {
            return switch (this) {
                case Ram _ -> false;
                case Directory directory -> directory.path().toFile().getUsableSpace() < FREE_BYTES_MIN;
                case Durable(Path path) -> path.toFile().getUsableSpace() < FREE_BYTES_MIN;
            };
        }

        /// Returns the default limit of both buffers together, in bytes.
        default long defaultLimitBytes() {
            return this instanceof Ram ? Budgets.RAM_CHECKPOINT_BUFFERS : 16L << 30;
        }

        /// Whether the buffers survive a restart.
        default boolean outlivesProcess() {
            return this instanceof Durable;
        }

        /// Parses `ram` or the path of a directory.
        static Buffers parse(String text, boolean durable) {
            if (text.isEmpty()) {
                throw new IllegalArgumentException("--buffers must be 'ram' or a directory");
            }
            if (text.equals(RAM)) {
                if (durable) {
                    throw new IllegalArgumentException(
                            "--durable needs --buffers DIR, because buffers in memory do not survive a restart");
                }
                return new Ram();
            }
            return durable ? new Durable(Path.of(text)) : Directory.of(Path.of(text));
        }
    }

    private record VolatileDirectory(Path path) implements Buffers.Directory {
        @Override
        public String toString() {
            return path.toString();
        }
    }
}
