package dev.lockstep.block.format;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// A format of images, for whoever opens, describes, checks or makes one without knowing which it
/// is.
public interface DiskFormat {
    /// What QEMU calls it.
    String name();

    /// Opens an image.
    ///
    /// @throws BlockException with one sentence that names the image and says what is wrong
    Image open(Parts parts) throws BlockException;

    /// The names of the options with which an image can be opened.
    default List<String> options() {
        return List.of();
    }

    /// The options of a new image beside its length.
    List<Setting> settings();

    /// Makes an image in place of what its file held.
    ///
    /// @throws BlockException if that is not possible; the file is then no image
    void create(NewDisk disk) throws BlockException;

    /// What an image is made of.
    interface Parts {
        /// Where it begins.
        Gate file();

        /// The file's name, or empty if it has none.
        String filename();

        /// The value of one of [#options], or empty.
        String option(String name);

        /// Whether nothing is written to it.
        boolean readOnly();

        /// What is read where the image has nothing, or null if there is none or its user does not
        /// want it. Asked once at the most.
        ///
        /// @param name as the image says it, or empty
        /// @param format its format, or empty if it is not known
        @Nullable
        Gate backing(String name, String format) throws BlockException;

        /// Returns whether the backing image is found by the name in the image, so that an image
        /// that needs one and has no name for it cannot be read.
        default boolean needsBackingName() {
            return false;
        }

        /// Returns the file of the backing image, from which its ID can be read.
        ///
        /// @param backing the result of [#backing]
        /// @return null if the backing image does not have this format, or its file is not known
        default @Nullable Gate fileOf(Gate backing, String format) {
            return null;
        }

        /// Another file of the image.
        ///
        /// @param name relative to the image's folder
        Gate extent(String name) throws BlockException;
    }

    /// An open image.
    ///
    /// @param device the guest's disk
    /// @param facts what it says of itself
    record Image(BlockDevice device, Facts facts, Checker checker) {}

    /// What an image says of itself.
    ///
    /// @param clusterBytes the length of its blocks, or 0 if it has none
    /// @param specific what only this format has, with the names of QEMU's schema: texts, numbers,
    ///     and lists of such maps
    record Facts(
            int clusterBytes,
            @Nullable String backingFile,
            @Nullable String backingFormat,
            boolean isDirty,
            Map<String, Object> specific) {
        /// An image that tells no more than the length of its blocks.
        public static Facts ofBlocks(long bytes) {
            return new Facts((int) bytes, null, null, false, Map.of());
        }
    }

    /// Checks an image.
    @FunctionalInterface
    interface Checker {
        /// Checks it, and repairs it if it was opened to be written to.
        ///
        /// @param listener is told a sentence for each thing that is wrong
        CheckResult check(Repair repair, Consumer<String> listener) throws BlockException;
    }

    /// An option of a new image.
    ///
    /// @param initial its value if nobody says another, or null
    /// @param help for people
    record Setting(String name, Kind kind, @Nullable String initial, String help) {
        /// What values it has.
        public enum Kind {
            TEXT,
            TRUTH,
            SIZE
        }
    }

    /// A disk that an image is made for.
    ///
    /// @param file where it is to begin
    /// @param name the file's name without its folder
    /// @param bytes the length of the guest's disk
    /// @param settings the values of [#settings] that are known; sizes in bytes, truths `on` or
    ///     `off`
    /// @param extents other files
    record NewDisk(Gate file, String name, long bytes, Map<String, String> settings, Files extents) {
        /// The value of an option.
        public String get(String setting) {
            return settings.getOrDefault(setting, "");
        }

        /// Whether an option is on.
        public boolean isOn(String setting) {
            return get(setting).equals("on");
        }

        /// The value of an option that is a size, or 0.
        public long size(String setting) {
            return get(setting).isEmpty() ? 0 : Long.parseLong(get(setting));
        }
    }

    /// The other files of an image.
    interface Files {
        /// Makes one, or empties it, and has it written to.
        ///
        /// @param name relative to the image's folder
        void make(String name, Writing writing) throws BlockException;

        /// Looks at one.
        void look(String name, Writing reading) throws BlockException;

        /// Uses a file.
        @FunctionalInterface
        interface Writing {
            /// Uses it.
            void to(Gate file) throws BlockException;
        }
    }
}
