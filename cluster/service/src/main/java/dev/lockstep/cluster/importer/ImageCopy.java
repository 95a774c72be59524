package dev.lockstep.cluster.importer;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Units;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.function.Consumer;

/// Copies an image into a new volume.
public final class ImageCopy {
    private static final Duration PROGRESS_INTERVAL = Duration.ofSeconds(1);

    private ImageCopy() {}

    /// Copies to a volume that reads as zeroes, and flushes it.
    ///
    /// @param description the source, for messages
    /// @param progress receives a line each second, on another thread
    public static void run(Gate source, String description, NbdUri export, Consumer<String> progress)
            throws IOException, InterruptedException {
        try (RemoteDevice target = RemoteDevice.open(RemoteOptions.of(export))) {
            DeviceCopy copy =
                    new DeviceCopy(source, new Gate(target), source.size(), CopyOptions.DEFAULT.withTargetIsZero());
            Task<?> reporter = Task.run("progress", () -> report(copy, source.size(), progress));
            try {
                copy.run();
                target.flush();
            } finally {
                reporter.interrupt();
                boolean _ = reporter.join(Time.UNLIMITED);
            }
        } catch (BlockException e) {
            throw new IOException(
                    "cannot copy %s to %s: %s; the volume is deleted%s"
                            .formatted(
                                    description,
                                    export.export(),
                                    e.getMessage(),
                                    e.kind() == BlockException.Kind.CORRUPT
                                            ? ". The image is cut off or damaged; " + ImportSource.COPY_AGAIN
                                            : ""),
                    e);
        }
    }

    private static void report(DeviceCopy copy, long totalBytes, Consumer<String> progress)
            throws InterruptedException {
        while (true) {
            Time.sleep(PROGRESS_INTERVAL);
            progress.accept("copied " + Units.percent(copy.doneBytes(), totalBytes));
        }
    }
}
