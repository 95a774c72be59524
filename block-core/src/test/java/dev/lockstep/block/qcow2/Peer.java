package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Extent;
import dev.lockstep.block.Host;
import dev.lockstep.block.Host.Outcome;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Runs qemu-img and qemu-io on an image and parses their output.
final class Peer {
    private static final Pattern MAP_ENTRY = Pattern.compile(
            "\"start\": (\\d+), \"length\": (\\d+), \"depth\": (\\d+), \"present\": (\\w+)," + " .*\"data\": (\\w+)");

    /// The result of `qemu-img check`, such as clean or only leaked clusters.
    enum Health {
        CLEAN,
        LEAKS,
        CORRUPT
    }

    private Peer() {}

    /// Applies the operations with qemu-io, in as few processes as possible.
    ///
    /// qemu-io is restarted after each compressed write. QEMU 7.2 keeps filling the host cluster of its last
    /// compressed write, even after that cluster has been freed and reused.
    static void apply(List<Operation> operations, Path image) throws IOException, InterruptedException {
        for (int next = 0; next < operations.size(); ) {
            List<String> command = new ArrayList<>(List.of("qemu-io", "-d", "unmap", "-f", "qcow2"));
            boolean compressed = false;
            while (next < operations.size() && !compressed) {
                Operation operation = operations.get(next++);
                operation.commands().forEach(text -> command.addAll(List.of("-c", text)));
                compressed = operation.kind() == Operation.Kind.COMPRESSED;
            }
            command.add(image.toString());
            assertEquals("", Host.run(command.toArray(String[]::new)), "output of qemu-io");
        }
    }

    static Health check(Path image) throws IOException, InterruptedException {
        Outcome outcome = Host.outcome("qemu-img", "check", alone(image));
        return switch (outcome.status()) {
            case 0 -> Health.CLEAN;
            case 3 -> Health.LEAKS;
            case 2 -> Health.CORRUPT;
            default -> throw new AssertionError("qemu-img check: " + outcome.output());
        };
    }

    /// Names the image for QEMU without its backing file, and with its data file regardless of the recorded name.
    private static String alone(Path image) {
        String data =
                Files.exists(ImageSpec.dataFile(image)) ? ",\"data-file\":" + file(ImageSpec.dataFile(image)) : "";
        return "json:{\"driver\":\"qcow2\",\"backing\":null,\"file\":%s%s}".formatted(file(image), data);
    }

    private static String file(Path path) {
        return "{\"driver\":\"file\",\"filename\":\"%s\"}".formatted(path);
    }

    /// Asserts that the image is clean. The failure message lists the problems.
    static void checkClean(String what, Path image) throws IOException, InterruptedException {
        Outcome outcome = Host.outcome("qemu-img", "check", alone(image));
        assertEquals(0, outcome.status(), () -> what + ": qemu-img check: " + outcome.output());
    }

    /// Repairs an image that is marked dirty, and asserts that it is clean afterwards.
    static void repair(Path image) throws IOException, InterruptedException {
        Outcome outcome = Host.outcome("qemu-img", "check", "-r", "all", alone(image));
        assertEquals(0, outcome.status(), () -> "qemu-img check -r all: " + outcome.output());
        // qemu-img does not see a leak beyond the end of the file until it has extended the file, which
        // it does when it stores the bitmaps after the repair.
        if (check(image) == Health.LEAKS) {
            Host.run("qemu-img", "check", "-r", "leaks", alone(image));
        }
        checkClean("repaired", image);
    }

    /// Asserts that two images have the same guest-visible contents.
    static void compare(Path one, Path other) throws IOException, InterruptedException {
        Host.run("qemu-img", "compare", "-f", "qcow2", "-F", "qcow2", one.toString(), other.toString());
    }

    /// Returns the extents that hold data, each with its layer in the backing chain. Everything else is zero.
    static List<Extent> data(Path image) throws IOException, InterruptedException {
        return mapped(image, 5, Extent.Kind.DATA);
    }

    /// Returns the extents that are allocated in the backing chain, as data or as zeroes, each with its layer.
    static List<Extent> present(Path image) throws IOException, InterruptedException {
        return mapped(image, 4, Extent.Kind.ZERO);
    }

    private static List<Extent> mapped(Path image, int field, Extent.Kind kind)
            throws IOException, InterruptedException {
        String json = Host.run("qemu-img", "map", "--output=json", "-f", "qcow2", image.toString());
        List<Extent> found = new ArrayList<>();
        for (String line : json.lines().toList()) {
            Matcher entry = MAP_ENTRY.matcher(line);
            if (entry.find() && Boolean.parseBoolean(entry.group(field))) {
                Extent extent = new Extent(
                        Long.parseLong(entry.group(1)),
                        Long.parseLong(entry.group(2)),
                        kind,
                        Integer.parseInt(entry.group(3)) + 1);
                append(found, extent);
            }
        }
        return found;
    }

    /// Appends an extent, merging it with the last one if it continues it.
    static void append(List<Extent> extents, Extent extent) {
        Extent last = extents.isEmpty() ? null : extents.getLast();
        if (last != null && last.end() == extent.offset() && last.depth() == extent.depth()) {
            extents.removeLast();
            extents.add(new Extent(last.offset(), last.length() + extent.length(), last.kind(), last.depth()));
        } else {
            extents.add(extent);
        }
    }
}
