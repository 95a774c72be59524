package dev.lockstep.cli.server;

import dev.lockstep.cluster.setup.SystemServices;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Collection;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/// The drop-in that lets a unit write its images, and start after their drives are mounted.
///
/// It needs no drive to be present, as `RequiresMountsFor` and `ReadWritePaths` would. The service also sees a drive
/// that is mounted later.
public record StorageDropIn(String unit) {
    private static final String HEADER = """
        # Written by Lockstep for the images of this service. A drive that is missing does not stop it.
        [Service]
        ProtectSystem=full
        """;

    public Path directory() {
        return SystemServices.UNITS.resolve(unit + ".service.d");
    }

    public Path file() {
        return directory().resolve("storage.conf");
    }

    /// Creates the drop-in, or extends it for more images. The caller reloads systemd.
    ///
    /// @param images absolute paths, which need not exist on this host
    /// @return whether a running service must be restarted to reach them
    public boolean cover(Collection<Path> images) throws IOException, InterruptedException {
        Set<String> mounts = new LinkedHashSet<>();
        Set<String> exceptions = new LinkedHashSet<>();
        for (Path image : images) {
            for (Path name : List.of(image, Files.exists(image) ? image.toRealPath() : image)) {
                Path place = name.resolve("..").normalize();
                if (place.getNameCount() > 0 && !place.startsWith("/dev")) {
                    mounts.add("\n[Unit]\nWants=%s\nAfter=%1$s\n".formatted(SystemServices.mountUnits(place)));
                    exceptionFor(place).forEach(it -> exceptions.add("\n[Service]\n" + it + "\n"));
                }
            }
        }
        String before = Files.exists(file()) ? Files.readString(file()) : HEADER;
        mounts.removeIf(before::contains);
        exceptions.removeIf(before::contains);
        Files.createDirectories(directory());
        Files.writeString(file(), before + String.join("", mounts) + String.join("", exceptions));
        Files.setPosixFilePermissions(file(), PosixFilePermissions.fromString("rw-r--r--"));
        return !exceptions.isEmpty();
    }

    /// Returns the setting that opens a directory which the unit hides or protects.
    private static Stream<String> exceptionFor(Path place) {
        if (Stream.of("/home", "/root", "/run/user").anyMatch(place::startsWith)) {
            return Stream.of("ProtectHome=no");
        } else if (Stream.of("/tmp", "/var/tmp").anyMatch(place::startsWith)) {
            return Stream.of("PrivateTmp=no");
        }
        return SystemServices.READ_ONLY.stream()
                .filter(place::startsWith)
                .map(_ -> "ReadWritePaths=\"-%s\"".formatted(SystemServices.escaped(place)));
    }
}
