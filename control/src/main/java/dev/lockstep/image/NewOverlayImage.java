package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// Creates the overlays of live snapshots and the targets of jobs.
public final class NewOverlayImage {
    private NewOverlayImage() {}

    /// A backing image as an overlay records it.
    ///
    /// @param file its name, which is valid in any directory
    public record Below(String file, String format) {}

    /// The format of the first image at or below a node.
    public static String formatOf(Graph graph, Node node) {
        Gate file = node.children().get("file");
        Node below = file == null ? null : graph.target(file);
        if (Formats.isFormat(node.driver())) {
            return node.driver();
        }
        return below == null || node.driver().equals("raw") ? "raw" : formatOf(graph, below);
    }

    /// Probes the format of an image.
    ///
    /// @param image options whose `file` locates it
    public static String formatOf(Options image) throws IOException {
        try (OpenImage opened = OpenImage.open(file(image), Inherited.NOTHING, Drivers.all())) {
            return FormatGuess.of(opened.graph(), opened.image()).require().label();
        }
    }

    private static Options file(Options image) {
        return image.find("file") instanceof Options found ? found : image;
    }

    /// What protects the old content of a new image's file, and its future content.
    ///
    /// @param encryption the options of `img create` that encrypt the image; empty for plain text
    /// @param objects holds the secret
    public record Protection(NeededFiles needed, BlankCheck check, Options encryption, UserObjects objects) {}

    /// Creates an empty image, but fails instead of overwriting a protected file.
    ///
    /// @param image options whose `file` locates it
    /// @param below its backing image, or null
    /// @throws BlockException also if the format is not supported for this purpose
    public static void make(Options image, String format, long bytes, @Nullable Below below, Protection protection)
            throws IOException {
        DiskFormat other = Formats.find(format);
        boolean alone = other != null
                || format.equals("raw")
                || !protection.encryption().isEmpty();
        if (!(format.equals("qcow2") || format.equals("qed") || (alone && below == null))) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    below == null
                            ? "cannot create an image of the format '%s' here: create it first and use mode=existing"
                                    .formatted(format)
                            : "an overlay must have the format qcow2 or qed, not '%s'".formatted(format));
        }
        NewFile.requireWholeFile(image);
        Options file = file(image);
        String name = file.find("filename") instanceof Text(String given) ? given : "json:" + JsonOptions.text(file);
        Options options = protection.encryption().with("size", new Option.Whole(bytes));
        if (below != null) {
            options = options.with("backing_file", below.file()).with("backing_fmt", below.format());
        }
        if (format.equals("vpc")) {
            // The copy of a disk must have its exact size, whatever the VHD geometry allows.
            options = options.with("force_size", "on");
        }
        FormatGuess.checkNewName(name, format);
        NewImage made = NewImage.of(format, options, new NewImage.Unchecked(name, protection.objects()));
        if (format.equals("qcow2")) {
            System.out.println(Urls.redact(made.announcement(name)));
        }
        NewFile.Undoing _ =
                new NewFile(name, file, Inherited.NOTHING, protection.check()).create(made, protection.needed());
    }
}
