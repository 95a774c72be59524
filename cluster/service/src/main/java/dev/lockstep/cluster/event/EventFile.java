package dev.lockstep.cluster.event;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;

/// A file with one event a line, as JSON. Its methods block on the disk.
public record EventFile(Path path, Disk disk) {
    /// Runs the operations on the file, and may stop waiting for one that hangs.
    public interface Disk {
        void run(Task.Action operation) throws IOException, InterruptedException;
    }

    private static final int READ_BYTES_MAX = 16 << 20;

    /// Returns the valid events; none if the file does not exist. A power failure may have left an incomplete line.
    List<ClusterEvent> read() throws IOException, InterruptedException {
        List<ClusterEvent> events = new ArrayList<>();
        disk.run(() -> events.addAll(parse()));
        return events;
    }

    private List<ClusterEvent> parse() throws IOException {
        String text;
        try (InputStream in = Files.newInputStream(path)) {
            in.skipNBytes(Math.max(0, Files.size(path) - READ_BYTES_MAX));
            text = new String(in.readNBytes(READ_BYTES_MAX), StandardCharsets.UTF_8);
        } catch (NoSuchFileException _) {
            return List.of();
        }
        return text.lines()
                .filter(line -> line.endsWith("}"))
                .flatMap(line -> RecordJson.tryParse(line, ClusterEvent.class).stream())
                .toList();
    }

    /// Adds events durably, and returns false if the file does not exist.
    boolean append(List<ClusterEvent> events) throws IOException, InterruptedException {
        try {
            disk.run(() -> Files.write(path, lines(events), StandardOpenOption.APPEND, StandardOpenOption.DSYNC));
            return true;
        } catch (NoSuchFileException _) {
            return false;
        }
    }

    /// Replaces the content, atomically and durably.
    void replace(List<ClusterEvent> events) throws IOException, InterruptedException {
        disk.run(() -> AtomicFile.replace(path, temporary -> Files.write(temporary, lines(events))));
    }

    private static byte[] lines(List<ClusterEvent> events) {
        return events.stream()
                .map(it -> RecordJson.text(it) + "\n")
                .collect(Collectors.joining())
                .getBytes(StandardCharsets.UTF_8);
    }
}
