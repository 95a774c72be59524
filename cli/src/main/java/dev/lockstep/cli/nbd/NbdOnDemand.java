package dev.lockstep.cli.nbd;

import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.ondemand.DiskSource;
import dev.lockstep.control.ondemand.ImageOpener;
import dev.lockstep.control.ondemand.KeptOverlays;
import dev.lockstep.control.ondemand.OverlaySettings;
import dev.lockstep.control.ondemand.TemporaryOverlays;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.EnumSet;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;
import picocli.CommandLine.ParseResult;

/// The options of `lockstep nbd` for a directory of images and for private overlays.
final class NbdOnDemand {
    /// An empty qcow2 image takes four clusters of 64 KiB, and its first write two more.
    private static final long LIMIT_BYTES_MIN = 1 << 20;

    @Option(
            names = "--directory",
            paramLabel = "DIR",
            description = "Instead of FILE, serve each image in DIR under its file name. With --image-opts, FILE has "
                    + "options for every image. Implies -t and -e 0.")
    @Nullable
    Path directory;

    @Option(
            names = "--temporary-overlays",
            description = "Do not modify FILE. Each client writes to its own temporary file in TMPDIR or /var/tmp, "
                    + "which is discarded when it disconnects cleanly or the server exits. Implies -t and -e 0.")
    private boolean temporary;

    @Option(
            names = "--keep-overlays",
            paramLabel = "DIR",
            description =
                    "Do not modify FILE. Each client writes to its own qcow2 file in DIR, which is named after "
                            + "its TLS identity, or after the NAME with which it connects: as the export's name, or with -x as EXPORT/NAME. Implies -t and -e 0.")
    private @Nullable Path kept;

    @Option(
            names = "--identify-by-address",
            description = "Identify an overlay's client that has neither a TLS identity nor a name by its IP address, "
                    + "or on a Unix socket by its user. Clients with the same address or user share one overlay.")
    private boolean byAddress;

    @Option(
            names = "--discard-on-break",
            description =
                    "Discard a temporary overlay also when its connection breaks, so that a machine that reboots "
                            + "gets a new one. A client that reconnects by itself, as QEMU does, then loses its writes unnoticed.")
    private boolean discardOnBreak;

    @Option(
            names = "--decrypt",
            description = "Allow --keep-overlays to store the data of an encrypted disk as plain text.")
    private boolean decrypt;

    @Option(
            names = "--overlay-limit",
            paramLabel = "BYTES",
            description = "Fail a client's writes with ENOSPC when its overlay would exceed this size.")
    private Converters.@Nullable Bytes limit;

    boolean hasOverlays() {
        return temporary || kept != null;
    }

    boolean isGiven() {
        return directory != null || hasOverlays();
    }

    /// Rejects invalid combinations of options before anything is opened.
    void check(ParseResult given) {
        exclude(given, "--directory", "--temporary-overlays --keep-overlays -x -o -P -l -B -s -c -d -L --resize");
        exclude(given, "--temporary-overlays", "--keep-overlays --detect-zeroes -r -l -B -s -c -d -L --resize");
        exclude(given, "--keep-overlays", "-r -l -B -s -c -d -L --resize");
        if (limit != null && !hasOverlays()) {
            throw new UsageError("--overlay-limit needs --temporary-overlays or --keep-overlays as well");
        }
        if (byAddress && !hasOverlays()) {
            throw new UsageError("--identify-by-address needs --temporary-overlays or --keep-overlays as well");
        }
        if (discardOnBreak && !temporary) {
            throw new UsageError("--discard-on-break needs --temporary-overlays as well");
        }
        if (decrypt && kept == null) {
            throw new UsageError("--decrypt needs --keep-overlays as well");
        }
        if (limit != null && limit.count() < LIMIT_BYTES_MIN) {
            throw new UsageError("--overlay-limit must be 1M or more");
        }
        if (kept != null && !(Files.isDirectory(kept) && Files.isWritable(kept))) {
            throw new UsageError("--keep-overlays: %s is not a writable directory; create or mount it".formatted(kept));
        }
    }

    private static void exclude(ParseResult given, String option, String others) {
        for (String other : others.split(" ", -1)) {
            if (given.hasMatchedOption(option) && given.hasMatchedOption(other)) {
                throw new UsageError("%s and %s cannot be used together".formatted(option, other));
            }
        }
    }

    /// An anonymous client's second connection to a temporary overlay would get another disk.
    ServerOptions applyTo(ServerOptions options) {
        Set<Degradation> omitted = EnumSet.of(Degradation.NO_MULTI_CONN);
        omitted.addAll(options.degradations());
        return temporary ? options.without(omitted) : options;
    }

    DiskSource overlays(OpenImage image, Export template, ImageOpener opener) throws IOException {
        var settings = new OverlaySettings(template, opener, limit == null ? Long.MAX_VALUE : limit.count(), byAddress);
        if (kept == null) {
            return new TemporaryOverlays(settings, NbdImage.temporaryStore(), !discardOnBreak);
        }
        if (!decrypt) {
            EncryptionRule.checkPlainTarget(
                    settings.templateNode(),
                    "the overlays in " + kept,
                    EncryptionRule.DECRYPT_OPTION + ", or use --temporary-overlays, which are encrypted");
        }
        return new KeptOverlays(settings, kept, image);
    }
}
