package dev.lockstep.cli.common;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.encryption.EncryptionKey;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The option that encrypts a pair, a quorum or a cluster's volume.
public final class KeyFileOption {
    /// The option's name.
    public static final String NAME = "--key-file";

    private static final int KEY_BYTES = 32;

    @Option(
            names = NAME,
            paramLabel = "FILE",
            description = "Encrypt all copies with LUKS, under the key in FILE. The command that creates the disk also"
                    + " creates a missing FILE. Default: no encryption.")
    private @Nullable Path file;

    /// Returns the absolute path of the key file; null if the disk is not encrypted.
    public @Nullable Path file() {
        return file == null ? null : file.toAbsolutePath().normalize();
    }

    /// Takes the key file from a server's configuration, unless the option was given.
    public void fillFrom(ServerConfig config) {
        String configured = config.get(NAME);
        if (file == null && configured != null) {
            file = Path.of(configured);
        }
    }

    /// Returns the format in which an image is opened; null to probe it. A probe would find the LUKS header, so an
    /// encrypted disk is raw unless the option or its name selects another format.
    public @Nullable String formatOf(String image, @Nullable String given) {
        return given != null || file == null || image.endsWith(".qcow2") ? given : "raw";
    }

    /// Reads the key; null if the disk is not encrypted.
    ///
    /// @param images the disk's copies on this host, with which the key must not be stored
    public @Nullable EncryptionKey read(List<Path> images) throws IOException {
        Path key = file();
        if (key == null) {
            return null;
        }
        if (Files.notExists(key)) {
            throw new IOException(
                    "cannot unlock the disk: the key file %s is missing. Copy it from another host or from your own copy"
                            .formatted(key));
        }
        requireApart(key, images);
        return new EncryptionKey(key);
    }

    /// Reads the key as [#read] does, after creating a random one if the file is missing.
    public @Nullable EncryptionKey readOrCreate(List<Path> images) throws IOException {
        Path key = file();
        if (key != null && !Files.exists(key, LinkOption.NOFOLLOW_LINKS)) {
            requireApart(key, images);
            byte[] random = new byte[KEY_BYTES];
            new SecureRandom().nextBytes(random);
            // In /etc/lockstep the file inherits the service's group.
            var mode = PosixFilePermissions.fromString(
                    key.startsWith(ServerConfig.SYSTEM_DIRECTORY) ? "rw-r-----" : "rw-------");
            Files.createDirectories(key.getParent());
            Files.createFile(key, PosixFilePermissions.asFileAttribute(mode));
            Files.setPosixFilePermissions(key, mode);
            Files.writeString(key, HexFormat.of().formatHex(random));
            DirectorySync.withMetadata(key);
            DirectorySync.parentOf(key);
            System.out.printf(
                    "Created the key %s. Keep a copy elsewhere: without it, the disk and its backups cannot be read.%n",
                    key);
        }
        return read(images);
    }

    /// Fails if a key file, which need not exist yet, would be lost or stolen together with an image: in its directory,
    /// or on its file system. The root file system and one in memory are not the drive of an image.
    public static void requireApart(Path key, List<Path> images) throws IOException {
        Path directory = directoryOf(key);
        for (Path image : images) {
            Path other = directoryOf(image);
            if (directory.equals(other) || (Files.isDirectory(directory) && sharesDataDrive(directory, other))) {
                throw new IOException(
                        "cannot use the key file %s: it is on the same drive as %s. Keep it elsewhere, such as in %s"
                                .formatted(key, image, ServerConfig.SYSTEM_DIRECTORY));
            }
        }
    }

    private static boolean sharesDataDrive(Path directory, Path other) throws IOException {
        Object device = Files.getAttribute(directory, "unix:dev");
        boolean isShared = Files.isDirectory(other) && device.equals(Files.getAttribute(other, "unix:dev"));
        return isShared
                && !device.equals(Files.getAttribute(Path.of("/"), "unix:dev"))
                && !Files.getFileStore(directory).type().equals("tmpfs");
    }

    private static Path directoryOf(Path file) throws IOException {
        Path directory = (Files.exists(file) ? file.toRealPath() : file.toAbsolutePath())
                .resolveSibling("")
                .normalize();
        return Files.exists(directory) ? directory.toRealPath() : directory;
    }
}
