package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.STORAGE;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Host;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import tools.jackson.databind.node.ObjectNode;

/// The files, block devices or NBD exports of a case. All keep their data on the drive.
final class Storage implements AutoCloseable {
    /// What a used device holds. No guest writes this value.
    private static final byte PREVIOUS_OWNER = (byte) 0xee;

    private final Case chosen;
    private final Path directory;
    private final Drive drive;
    private final List<String> names = new ArrayList<>();
    private final List<String> fixed = new ArrayList<>();
    private final Closer attached = new Closer();
    private int preallocated;

    /// A place for an image, as a file name and as the options of a node.
    record Location(String name, ObjectNode node) {}

    Storage(Case chosen, Path directory, Drive drive) {
        this.chosen = chosen;
        this.directory = directory;
        this.drive = drive;
    }

    boolean hasFixedSize() {
        return chosen.is(STORAGE, "used-device", "nbd");
    }

    /// Returns a new location. The capacity applies only to storage of a fixed size.
    Location allocate(String name, long capacityBytes) throws Exception {
        if (!hasFixedSize()) {
            return allocateFile(name);
        }
        names.add(name);
        fixed.add(name);
        Path file = drive.root.resolve(name);
        try (RandomAccessFile content = new RandomAccessFile(file.toFile(), "rw")) {
            byte[] old = new byte[64 << 10];
            Arrays.fill(old, PREVIOUS_OWNER);
            while (chosen.is(STORAGE, "used-device") && content.length() < capacityBytes) {
                content.write(old);
            }
            content.setLength(capacityBytes);
            content.getFD().sync();
        }
        attach(name);
        Path path = directory.resolve(name);
        if (chosen.is(STORAGE, "used-device")) {
            return local("host_device", path);
        }
        return new Location(
                "nbd+unix:///?socket=" + path, Cli.json("{'driver':'nbd','server':{'type':'unix','path':'%s'}}", path));
    }

    /// Returns the location of a file that does not exist yet, whatever the case's storage is.
    Location allocateFile(String name) {
        names.add(name);
        return local("file", drive.root.resolve(name));
    }

    /// Deletes a file. A device or an export does not return after the next restart.
    void delete(String location) throws IOException {
        System.out.println("deleting " + location);
        String name = location.substring(location.lastIndexOf('/') + 1);
        if (fixed.remove(name)) {
            Files.delete(directory.resolve(name));
        } else {
            assertEquals(drive.root.resolve(name), Path.of(location));
            Files.delete(Path.of(location));
        }
        drive.commitJournal();
    }

    /// Returns a quorum of three new locations.
    Location allocateQuorum(String name, long capacityBytes) throws Exception {
        StringBuilder text = new StringBuilder("quorum:2/3");
        ObjectNode node = quorum();
        for (int i = 0; i < 3; i++) {
            Location child = allocate(name + i, capacityBytes);
            text.append(':').append(child.name());
            node.withArray("children").add(child.node());
        }
        return new Location(text.toString(), node);
    }

    /// Returns the options of a quorum, without its children.
    static ObjectNode quorum() {
        return Cli.json("{'driver':'quorum','vote-threshold':2}");
    }

    /// Allocates space for the images that have just been created, also if their format has no such option.
    void preallocateNewFiles() throws Exception {
        while (chosen.is(STORAGE, "preallocated") && preallocated < names.size()) {
            Path file = drive.root.resolve(names.get(preallocated++));
            if (Files.exists(file)) {
                Host.run("fallocate", "--keep-size", "-l", "" + chosen.diskBytes(), file.toString());
            }
        }
    }

    /// Returns the files that hold the locations' data.
    List<Path> files() {
        return names.stream().map(drive.root::resolve).filter(Files::exists).toList();
    }

    /// Writes back all caches, as the host does when it shuts down.
    void sync() {
        if (chosen.is(STORAGE, "used-device")) {
            fixed.forEach(it -> Drive.call(directory.resolve(it), "fsync"));
        }
        drive.sync();
    }

    /// Restarts the drive, and the devices or servers above it.
    void restart() throws Exception {
        attached.close();
        drive.restart();
        for (String name : fixed) {
            attach(name);
        }
    }

    private void attach(String name) throws Exception {
        Path file = drive.root.resolve(name);
        Path path = directory.resolve(name);
        Files.deleteIfExists(path);
        if (chosen.is(STORAGE, "nbd")) {
            attached.add(new Server(directory, name))
                    .start(
                            false,
                            "nbd -f raw -t -e 0 --discard=unmap -k %s --monitor unix:%1$s.qmp %s"
                                    .formatted(path, file));
        } else {
            String device = Host.run("losetup", "--find", "--show", file.toString());
            attached.add(() -> Host.run("losetup", "--detach", device));
            Files.createSymbolicLink(path, Path.of(device));
        }
    }

    private static Location local(String driver, Path path) {
        return new Location(path.toString(), Json.object().put("driver", driver).put("filename", path.toString()));
    }

    @Override
    public void close() throws IOException {
        attached.close();
    }
}
