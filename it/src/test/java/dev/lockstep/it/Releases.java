package dev.lockstep.it;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import java.util.zip.CRC32C;

/// The released versions: their programs, and the files that `it/api/record-files` has archived of each.
public final class Releases {
    public static final Path RECORDS = Lockstep.ROOT.resolve("it/api");

    /// The only release that is built outside the soak. `it/rigs/released` has it as its default.
    public static final String PREVIOUS = "a8e9fea5";

    /// The releases that have an archive of files and a list of interfaces.
    public static final List<String> RECORDED =
            List.of("1e432fad", "6276c36c", "ab7866c3", "8b517ea5", "754cf931", "e1af6ed4", "03526086", PREVIOUS);

    /// The build whose compatibility is tested. `-Dlockstep.launcher=FILE` selects a release, to record its names.
    public static final Path TESTED = Path.of(System.getProperty("lockstep.launcher", Lockstep.ROOT + "/lockstep"));

    /// Where an agent's bitmap describes its disk: a size, the identity and samples, which a CRC-32C follows.
    private static final int FINGERPRINT_AT = 3616;

    private static final int FINGERPRINT_BYTES = 460;

    private Releases() {}

    /// Returns the launcher of a release, which is built from the history. A shallow clone fails.
    public static Path launcher(String release) {
        ProcessBuilder rig =
                new ProcessBuilder(Debian13.RIGS.resolve("released").toString(), release);
        return Path.of(
                Peer.run(rig, Duration.ofMinutes(8)).expectSuccess().output().strip());
    }

    /// Unpacks a scenario, and updates the identity of the disk in each state file to the unpacked copy.
    public static void unpack(String release, String scenario, Path directory) throws IOException {
        String archive = RECORDS.resolve(release + "-files.tar.gz").toString();
        Peer.run("tar", "-xf", archive, "-C", directory.toString(), "--strip-components=1", scenario)
                .expectSuccess();
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path state : files.filter(it -> it.toString().matches(".*(\\.raw\\.lockstep|@\\w+/state)"))
                    .toList()) {
                Path image = state.resolveSibling(
                        state.getFileName().toString().replace(".lockstep", "").replace("state", "disk.raw"));
                BasicFileAttributes disk = Files.readAttributes(image, BasicFileAttributes.class);
                Files.writeString(
                        state,
                        Files.readString(state)
                                .replaceAll("(?m)^crc32c .*\n", "")
                                .replaceAll("(?m)^disk .*", "disk " + image)
                                .replaceAll("(?m)^file .*", "file " + disk.fileKey())
                                .replaceAll("(?m)^made .*", "made " + disk.creationTime())
                                .replaceAll("(?m)^lock .*", "lock " + Files.getAttribute(state, "unix:ino")));
            }
        }
    }

    /// Erases the identity of the recorded image from an agent's bitmap, so that the unpacked one is not a copy.
    public static void eraseImageIdentity(Path bitmap) throws IOException {
        byte[] bytes = Files.readAllBytes(bitmap);
        ByteBuffer fingerprint = ByteBuffer.wrap(bytes).slice(FINGERPRINT_AT, FINGERPRINT_BYTES + Integer.BYTES);
        if (fingerprint.getInt(FINGERPRINT_BYTES) == checksum(fingerprint)) {
            fingerprint.putInt(Long.BYTES, 0);
            fingerprint.putInt(FINGERPRINT_BYTES, checksum(fingerprint));
            Files.write(bitmap, bytes);
        }
    }

    private static int checksum(ByteBuffer fingerprint) {
        CRC32C crc = new CRC32C();
        crc.update(fingerprint.slice(0, FINGERPRINT_BYTES));
        return (int) crc.getValue();
    }
}
