package dev.lockstep.block.file;

import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;

/// The settings of a systemd unit that keep a service from a file, as the process's mount table shows them.
///
/// @hidden
public enum ServiceSandbox {
    /// No setting affects the file.
    NONE("", ""),
    /// The mount is read-only, and its file system is not.
    PROTECT_SYSTEM(
            Errno.text(Errno.EROFS.result()),
            "add the directory to ReadWritePaths= with `systemctl edit`, and restart the service"),
    /// An inaccessible directory covers the file.
    PROTECT_HOME(Errno.text(Errno.EACCES.result()), "the service has ProtectHome=, so choose another directory"),
    /// The service has its own temporary directory.
    PRIVATE_TMP(Errno.text(Errno.ENOENT.result()), "the service has PrivateTmp=, so choose another directory");

    private final String error;
    private final String remedy;

    ServiceSandbox(String error, String remedy) {
        this.error = error;
        this.remedy = remedy;
    }

    /// Adds the remedy to the system's error message for a file, if the sandbox has caused that error.
    public static String explain(String file, String error) {
        for (ServiceSandbox setting : values()) {
            if (setting != NONE && error.endsWith(setting.error) && setting == of(file)) {
                return "%s (%s)".formatted(error, setting.remedy);
            }
        }
        return error;
    }

    /// Returns the setting that affects a file, which need not exist.
    public static ServiceSandbox of(String file) {
        if (System.getenv("INVOCATION_ID") == null) {
            return NONE;
        }
        try {
            return of(
                    new File(file).getCanonicalPath(),
                    Files.readString(Path.of("/proc/self/mountinfo"), StandardCharsets.ISO_8859_1));
        } catch (IOException _) {
            return NONE;
        }
    }

    static ServiceSandbox of(String file, String mountInfo) {
        // The fields are the root at 3, the mount point at 4, its options at 5, and lastly those of the file system.
        String[] mount = mountInfo
                .lines()
                .map(line -> line.split(" ", -1))
                .filter(it -> it[4].equals("/") || (file + "/").startsWith(it[4].replace("\\040", " ") + "/"))
                .reduce((earlier, later) -> later[4].length() < earlier[4].length() ? earlier : later)
                .orElse(null);
        if (mount == null) {
            return NONE;
        } else if (mount[3].contains("/systemd-private-")) {
            return PRIVATE_TMP;
        } else if (mount[3].contains("/systemd/inaccessible/")) {
            return PROTECT_HOME;
        }
        return mount[5].startsWith("ro") && mount[mount.length - 1].startsWith("rw") ? PROTECT_SYSTEM : NONE;
    }
}
