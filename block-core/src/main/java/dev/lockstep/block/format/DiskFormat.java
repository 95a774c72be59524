package dev.lockstep.block.format;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// An image format: opens, describes, checks and creates images.
public interface DiskFormat {
    /// Returns QEMU's name for the format.
    String name();

    /// Opens an image.
    ///
    /// @throws BlockException with a message that names the image and the cause
    Image open(Parts parts) throws BlockException;

    /// Returns the names of the format's options for opening an image.
    default List<String> options() {
        return List.of();
    }

    /// Returns the creation options other than the size.
    List<Setting> settings();

    /// Creates an image, replacing the contents of its file.
    ///
    /// @throws BlockException on failure; the file is then not a valid image
    void create(NewDisk disk) throws BlockException;

    /// The files and options from which an image is opened.
    interface Parts {
        /// Returns the image's main file.
        Gate file();

        /// Returns the file's name, or an empty string.
        String filename();

        /// Returns the value of one of the [DiskFormat#options], or an empty string.
        String option(String name);

        /// Returns whether the image is opened read-only.
        boolean readOnly();

        /// Opens the backing image. May be called at most once.
        ///
        /// @param name the name recorded in the image, or empty
        /// @param format its format, or empty if unknown
        /// @return null if there is none or the user has disabled it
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

        /// Opens a further file of the image.
        ///
        /// @param name relative to the image's directory
        Gate extent(String name) throws BlockException;
    }

    /// An open image.
    ///
    /// @param device the virtual disk
    /// @param facts the information in its header
    record Image(BlockDevice device, Facts facts, Checker checker) {}

    /// The information in an image's header.
    ///
    /// @param clusterBytes the cluster size, or 0 if the format has no clusters
    /// @param specific format-specific fields, named as in QEMU's schema: strings, numbers, and lists
    ///     of such maps
    record Facts(
            int clusterBytes,
            @Nullable String backingFile,
            @Nullable String backingFormat,
            boolean isDirty,
            Map<String, Object> specific) {
        /// Returns facts that consist only of a cluster size.
        public static Facts ofBlocks(long bytes) {
            return new Facts((int) bytes, null, null, false, Map.of());
        }
    }

    /// Checks an image.
    @FunctionalInterface
    interface Checker {
        /// Checks the image, and repairs it if it is writable.
        ///
        /// @param listener receives one message for each problem
        CheckResult check(Repair repair, Consumer<String> listener) throws BlockException;
    }

    /// A creation option.
    ///
    /// @param initial the default value, or null
    /// @param help the description shown by `-o help`
    record Setting(String name, Kind kind, @Nullable String initial, String help) {
        /// The type of an option's value.
        public enum Kind {
            TEXT,
            TRUTH,
            SIZE
        }
    }

    /// The parameters for creating an image.
    ///
    /// @param file the image's main file
    /// @param name the file's name without its directory
    /// @param bytes the virtual disk size
    /// @param settings values for the [DiskFormat#settings]; sizes in bytes, booleans as `on` or `off`
    /// @param extents access to further files
    record NewDisk(Gate file, String name, long bytes, Map<String, String> settings, Files extents) {
        /// Returns the value of an option, or an empty string.
        public String get(String setting) {
            return settings.getOrDefault(setting, "");
        }

        /// Whether an option is on.
        public boolean isOn(String setting) {
            return get(setting).equals("on");
        }

        /// Returns the value of a size option, or 0.
        public long size(String setting) {
            return get(setting).isEmpty() ? 0 : Long.parseLong(get(setting));
        }
    }

    /// Access to the further files of an image that is being created.
    interface Files {
        /// Creates or truncates a file and passes it to `writing`.
        ///
        /// @param name relative to the image's directory
        void make(String name, Writing writing) throws BlockException;

        /// Opens an existing file and passes it to `reading`.
        void look(String name, Writing reading) throws BlockException;

        /// An action on an open file.
        @FunctionalInterface
        interface Writing {
            /// Runs the action.
            void to(Gate file) throws BlockException;
        }
    }
}
