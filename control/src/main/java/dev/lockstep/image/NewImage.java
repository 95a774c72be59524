package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// A validated description of an image to create. Every command that creates an image uses it:
/// `img create`, `img convert`, `blockdev-create`, snapshots, and the targets of jobs.
///
/// [#of] reads the options under the names of `img create -o`. [#write] formats files that are
/// already open; [NewFile] creates and opens them by name.
@SuppressWarnings("InvalidBlockTag")
public sealed interface NewImage permits NewLuks, NewOfFormat, NewOverlay, NewQcow2, NewQed, NewRaw {
    /// The `Formatting ...` line that qemu-img prints.
    String announcement(String file);

    /// Writes the image, replacing the content of its files.
    void write(ImageFiles files) throws IOException;

    /// Returns the name of the backing file as the image stores it, or null.
    default @Nullable String backingFile() {
        return null;
    }

    /// Returns the resolved name of the external data file, or null.
    ///
    /// @param file the image's own name
    default @Nullable String dataFile(String file) {
        return null;
    }

    /// Whether the image encrypts its data.
    default boolean isEncrypted() {
        return this instanceof NewLuks || (this instanceof NewQcow2 qcow2 && qcow2.lock() != null);
    }

    /// Adds to `spec` the secret that opens the new image, if it is encrypted.
    default ImageSpec unlocked(ImageSpec spec) {
        return spec;
    }

    /// What the options of a new image refer to.
    interface Context {
        /// The file name of the new image.
        String file();

        /// The objects, such as secrets, that options may name.
        UserObjects objects();

        /// Checks the backing file and returns the size of the new image in bytes.
        ///
        /// @param bytes the requested size, or negative for that of the backing file
        default long length(OptionReader options, long bytes, @Nullable String backing, @Nullable String format)
                throws IOException {
            return bytes;
        }
    }

    /// A context for a caller that gives the size, and whose backing file is not to be opened.
    record Unchecked(String file, UserObjects objects) implements Context {}

    /// The arguments of a command line.
    ///
    /// @param options the values of `-o`, each a comma-separated list
    /// @param bytes the size, or -1 if none was given
    /// @param backing `-b`, or null
    /// @param backingFormat `-F`, or null
    record Request(
            String format,
            List<String> options,
            long bytes,
            @Nullable String backing,
            @Nullable String backingFormat) {
        public boolean isHelp() throws BlockException {
            return NewImage.isHelp(options);
        }

        /// Whether `-o` has a size.
        public boolean hasSizeOption() throws BlockException {
            return withBytes(-1).tree().find("size") != null;
        }

        public Request withBytes(long length) {
            return new Request(format, options, length, backing, backingFormat);
        }

        public OptionReader reader() throws BlockException {
            return new OptionReader("the format '%s'".formatted(format), tree());
        }

        /// All options as one tree. `-b`, `-F` and the size override `-o`.
        private Options tree() throws BlockException {
            Options tree = parse(options);
            tree = backing == null ? tree : tree.with("backing_file", backing);
            tree = backingFormat == null ? tree : tree.with("backing_fmt", backingFormat);
            return bytes < 0 ? tree : tree.with("size", new Option.Whole(bytes));
        }
    }

    /// Parses the values of `-o`.
    static Options parse(List<String> options) throws BlockException {
        try {
            return KeyValues.parse(String.join(",", options));
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, "-o: " + e.getMessage(), e);
        }
    }

    /// Whether `-o` asks for the list of options.
    static boolean isHelp(List<String> options) throws BlockException {
        Options tree = parse(options);
        return tree.find("help") != null || tree.find("?") != null;
    }

    /// Validates the arguments of a command line.
    static NewImage of(Request request, Context below) throws IOException {
        FormatGuess.checkNewName(below.file(), request.format());
        return of(request.format(), request.tree(), below);
    }

    /// Validates options, and rejects those that the format does not have.
    static NewImage of(String format, Options options, Context below) throws IOException {
        Map<String, Option> stored = new LinkedHashMap<>(options.values());
        for (String key : List.of("backing_file", "data_file")) {
            if (stored.get(key) instanceof Option.Text(String name)) {
                stored.put(key, new Option.Text(StoredNames.of(name)));
            }
        }
        OptionReader reader = new OptionReader("the format '%s'".formatted(format), new Options(stored));
        return switch (format) {
            case "raw" -> NewRaw.read(reader);
            case "qcow2" -> NewQcow2.read(reader, below);
            case "qed" -> NewQed.read(reader, below);
            case "overlay" -> NewOverlay.read(reader, below);
            case "luks" -> NewLuks.read(reader, below.objects());
            default -> NewOfFormat.read(format(format), reader, below);
        };
    }

    /// The text of `-o help` for a format.
    static String help(String format) throws BlockException {
        return "Supported options:\n"
                + switch (format) {
                    case "raw" -> NewRaw.HELP;
                    case "qcow2" -> NewQcow2.HELP;
                    case "qed" -> NewQed.HELP;
                    case "overlay" -> NewOverlay.HELP;
                    case "luks" -> NewLuks.HELP;
                    default -> NewOfFormat.help(format(format));
                };
    }

    private static DiskFormat format(String name) throws BlockException {
        DiskFormat format = Formats.find(name);
        if (format == null) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create an image of the format '%s'; supported formats: raw, %s"
                            .formatted(name, String.join(", ", Formats.names())));
        }
        return format;
    }
}
