package dev.lockstep.image;

import static dev.lockstep.image.NeededFiles.isSameFile;

import dev.lockstep.block.file.ImageFiles;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.stream.Stream;

/// Detects the files that an NBD server on this host reads without locking out writers: qemu-nbd shares its backing
/// files, and nbdkit takes no locks.
final class ServedFiles {
    private ServedFiles() {}

    /// Whether a server may read data from a file. The caller may have the file open.
    static boolean contains(String name) {
        File file = new File(name);
        if (!file.exists() || (file.isFile() && file.length() == 0)) {
            return false;
        }
        boolean isLockedHere = descriptors(ProcessHandle.current()).anyMatch(fd -> holdsReaderLock(fd, name));
        return ImageFiles.hasOtherReader(name, isLockedHere)
                || ProcessHandle.allProcesses().anyMatch(process -> isServing(process, name));
    }

    /// Whether a process is nbdkit or a child of this one, and has opened the file instead of inheriting it.
    private static boolean isServing(ProcessHandle process, String file) {
        boolean isChild = isDescendant(process);
        return (isChild || process.info().command().orElse("").endsWith("/nbdkit"))
                && descriptors(process)
                        .anyMatch(fd -> isSameFile("/proc/%d/fd/%s".formatted(process.pid(), fd), file)
                                && !(isChild && isSameFile("/proc/self/fd/" + fd, file)));
    }

    private static boolean isDescendant(ProcessHandle process) {
        return process.parent()
                .filter(parent -> parent.equals(ProcessHandle.current()) || isDescendant(parent))
                .isPresent();
    }

    private static boolean holdsReaderLock(String fd, String file) {
        try {
            return Files.readString(Path.of("/proc/self/fdinfo", fd)).matches("(?s).*\\nlock:[^\\n]*:\\d+ 100 .*")
                    && isSameFile("/proc/self/fd/" + fd, file);
        } catch (IOException _) {
            return false;
        }
    }

    private static Stream<String> descriptors(ProcessHandle process) {
        return Stream.ofNullable(new File("/proc/%d/fd".formatted(process.pid())).list())
                .flatMap(Stream::of);
    }
}
