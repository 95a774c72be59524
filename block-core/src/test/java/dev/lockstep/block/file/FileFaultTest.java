package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests file devices on full and failing disks.
@NeedsRoot
class FileFaultTest {
    private static final int MIB = 1 << 20;

    @TempDir(factory = OnDisk.class)
    Path directory;

    @Test
    void a_full_disk_reports_no_space_and_recovers_when_space_is_freed() throws Exception {
        Host.run("mount", "-t", "tmpfs", "-o", "size=1m", "lockstep-test", directory.toString());
        try {
            Path filler = Files.write(directory.resolve("filler"), new byte[MIB / 2]);
            FileOptions options = FileOptions.of(directory.resolve("disk.raw"));
            try (FileDevice device = FileDevice.create(options, 4 * MIB)) {
                BlockException thrown = assertThrows(
                        BlockException.class, () -> device.write(0, ByteBuffer.allocate(MIB), WriteFlag.NONE));
                assertEquals(Kind.NO_SPACE, thrown.kind());
                Files.delete(filler);
                device.zero(0, MIB, WriteFlag.UNMAP);
                device.write(0, ByteBuffer.allocate(MIB / 2), WriteFlag.NONE);
                device.flush();
            }
        } finally {
            Host.run("umount", directory.toString());
        }
    }

    /// The library replaces libc's `fdatasync`. It fails once and then reports success, as the kernel does
    /// after a failed write-back.
    @Test
    void after_a_failed_sync_every_flush_fails_even_if_the_kernel_reports_success() throws Exception {
        Path shim = compile("""
            #include <errno.h>
            int fdatasync(int fd) {
                static int calls;
                if (calls++ > 0) return 0;
                errno = EIO;
                return -1;
            }
            """);
        Path disk = directory.resolve("disk.raw");
        FileOpener.create(disk, MIB);
        for (String cache : List.of("WRITEBACK", "NONE")) {
            String output = runWith(shim, FlushThrice.class, disk, cache);
            List<String> answers = output.lines().toList();
            assertEquals(3, answers.size(), output);
            for (String answer : answers) {
                assertTrue(answer.startsWith("IO ") && answer.contains("Input/output error"), answer);
            }
        }
    }

    @Test
    void without_kernel_support_zeroes_are_written_and_discards_are_skipped() throws Exception {
        Path shim = compile("""
            #include <errno.h>
            int fallocate(int fd, int mode, long offset, long length) {
                static int calls;
                errno = calls++ % 2 ? EBUSY : EINVAL;
                return -1;
            }
            """);
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[MIB]);
        assertEquals("0 0 7 7", runWith(shim, ZeroAndDiscard.class, disk));
    }

    @Test
    void an_error_of_close_is_reported() throws Exception {
        Path shim = compile("""
            #include <errno.h>
            #include <sys/stat.h>
            #include <sys/syscall.h>
            #include <unistd.h>
            int close(int fd) {
                struct stat file;
                int fails = !fstat(fd, &file) && file.st_size == 1 << 20;
                int result = syscall(SYS_close, fd);
                if (fails) errno = EDQUOT;
                return fails ? -1 : result;
            }
            """);
        String output = runWith(shim, ZeroAndDiscard.class, Files.write(directory.resolve("disk.raw"), new byte[MIB]));
        assertTrue(output.contains("close: Disk quota exceeded"), output);
    }

    @Test
    void a_write_that_makes_no_progress_fails() throws Exception {
        Path shim = compile("long pwrite64(int fd, void *bytes, long count, long at) { return 0; }");
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[MIB]);
        String output = runWith(shim, ZeroAndDiscard.class, disk);
        assertTrue(output.contains("the kernel wrote no bytes"), output);
    }

    /// Simulates a drive with 4 KiB blocks, on which a file can end inside a block.
    @Test
    void with_direct_io_the_disk_size_equals_the_file_length() throws Exception {
        Path shim = compile("""
            #define _GNU_SOURCE
            #include <dlfcn.h>
            int statx(int fd, char *path, int flags, unsigned mask, unsigned *out) {
                int (*next)() = (int (*)()) dlsym(RTLD_NEXT, "statx");
                int result = next(fd, path, flags, mask, out);
                out[38] = out[39] = 4096; // stx_dio_mem_align, stx_dio_offset_align
                return result;
            }
            """);
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[4096 + 512]);
        assertEquals("4096 4608 7", runWith(shim, WriteTheLastByte.class, disk));
        assertEquals(4096 + 512, Files.size(disk));
    }

    /// Simulates XFS after a drive has failed, which rejects even `statx`. Only the first open succeeds.
    @Test
    void a_file_system_that_has_shut_down_gives_an_unknown_allocation_and_an_io_error() throws Exception {
        Path shim = compile("""
            #define _GNU_SOURCE
            #include <dlfcn.h>
            #include <errno.h>
            int statx(int fd, char *path, int flags, unsigned mask, void *out) {
                static int calls;
                // The JVM requests neither STATX_DIOALIGN nor STATX_BLOCKS alone.
                if (((mask & 0x2000) || mask == 0x400) && calls++ > 0) {
                    errno = EIO;
                    return -1;
                }
                int (*next)() = (int (*)()) dlsym(RTLD_NEXT, "statx");
                return next(fd, path, flags, mask, out);
            }
            """);
        Path disk = Files.write(directory.resolve("disk.raw"), new byte[MIB]);
        assertEquals(
                "-1\nIO cannot read the attributes of %s: Input/output error".formatted(disk),
                runWith(shim, MeasureAndReopen.class, disk));
    }

    /// The library makes every wait for a single request time out.
    @Test
    void a_slow_read_falls_back_to_the_slow_path() throws Exception {
        Path shim = compile("""
            #define _GNU_SOURCE
            #include <dlfcn.h>
            #include <sys/syscall.h>
            long syscall(long number, long a, long b, long c, long d, long e, long f) {
                if (number == SYS_io_getevents && c == 1) return 0;
                long (*next)() = (long (*)()) dlsym(RTLD_NEXT, "syscall");
                return next(number, a, b, c, d, e, f);
            }
            """);
        Path disk = directory.resolve("disk.raw");
        FileOpener.create(disk, MIB);
        assertEquals("7\nfalse", runWith(shim, WriteAndReadDirectly.class, disk));
    }

    @Test
    void non_blocking_writes_are_declined_after_one_has_blocked() throws Exception {
        Path shim = compile("""
            #define _GNU_SOURCE
            #include <unistd.h>
            #include <sys/syscall.h>
            long pwrite64(int fd, const void *bytes, unsigned long count, long at) {
                usleep(200000);
                return syscall(SYS_pwrite64, fd, bytes, count, at);
            }
            """);
        Path disk = directory.resolve("disk.raw");
        FileOpener.create(disk, MIB);
        List<String> answers =
                runWith(shim, WriteNowFiveTimes.class, disk).lines().toList();
        assertEquals(List.of("true", "false", "false", "false", "false"), answers);
    }

    /// Simulates a sandbox that forbids `io_setup`.
    @Test
    void direct_io_falls_back_to_threads_without_native_aio() throws Exception {
        Path shim = compile("""
            #define _GNU_SOURCE
            #include <dlfcn.h>
            #include <errno.h>
            #include <stdio.h>
            #include <sys/syscall.h>
            long syscall(long number, long a, long b, long c, long d, long e, long f) {
                if (number == SYS_io_setup) {
                    puts("no io_setup");
                    fflush(stdout);
                    errno = ENOSYS;
                    return -1;
                }
                long (*next)() = (long (*)()) dlsym(RTLD_NEXT, "syscall");
                return next(number, a, b, c, d, e, f);
            }
            """);
        Path disk = directory.resolve("disk.raw");
        FileOpener.create(disk, MIB);
        List<String> answers =
                runWith(shim, WriteAndReadDirectly.class, disk).lines().toList();
        assertEquals(List.of("no io_setup", "7", "false"), answers);
    }

    private Path compile(String source) throws Exception {
        Path file = Files.writeString(directory.resolve("shim.c"), source);
        Path shim = directory.resolve("shim.so");
        Host.run("gcc", "-shared", "-fPIC", "-o", shim.toString(), file.toString());
        return shim;
    }

    private static String runWith(Path shim, Class<?> program, Path disk, String... more) throws Exception {
        List<String> command = new ArrayList<>();
        command.add("env");
        command.add("LD_PRELOAD=" + shim);
        command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        command.add("--enable-native-access=ALL-UNNAMED");
        command.add("-cp");
        command.add(System.getProperty("java.class.path"));
        command.add(program.getName());
        command.add(disk.toString());
        command.addAll(List.of(more));
        return Host.run(command.toArray(String[]::new));
    }

    /// Runs in a separate process and prints a byte of each page.
    static final class ZeroAndDiscard {
        private ZeroAndDiscard() {}

        public static void main(String[] arguments) throws IOException {
            try (FileDevice device = FileDevice.open(FileOptions.of(Path.of(arguments[0])))) {
                Gate gate = new Gate(device);
                byte[] full = new byte[4 * 4096];
                Arrays.fill(full, (byte) 7);
                gate.write(0, ByteBuffer.wrap(full), WriteFlag.NONE);
                gate.zero(0, 4096, WriteFlag.UNMAP);
                gate.zero(4096, 4096, WriteFlag.NONE);
                gate.discard(2 * 4096, 4096);
                byte[] found = DiskModel.read(gate, 0, full.length);
                System.out.printf("%d %d %d %d%n", found[0], found[4096], found[2 * 4096], found[3 * 4096]);
            } catch (BlockException e) {
                System.out.println(e.getMessage());
            }
        }
    }

    /// Runs in a separate process and prints the alignment, the length and the byte.
    static final class WriteTheLastByte {
        private WriteTheLastByte() {}

        public static void main(String[] arguments) throws IOException {
            FileOptions options = FileOptions.of(Path.of(arguments[0])).with(CacheMode.NONE);
            try (FileDevice device = FileDevice.open(options)) {
                Gate gate = new Gate(device);
                long last = gate.size() - 1;
                gate.write(last, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
                System.out.printf(
                        "%d %d %d%n", device.capabilities().alignment(), gate.size(), DiskModel.read(gate, last, 1)[0]);
            }
        }
    }

    /// Runs in a separate process. Prints the file's allocation, and the error of a second open.
    static final class MeasureAndReopen {
        private MeasureAndReopen() {}

        public static void main(String[] arguments) throws IOException {
            FileOptions options = FileOptions.of(Path.of(arguments[0]));
            try (FileDevice device = FileDevice.open(options)) {
                System.out.println(device.allocatedBytes());
            }
            try {
                FileDevice.open(options).close();
            } catch (BlockException e) {
                System.out.println(e.kind() + " " + e.getMessage());
            }
        }
    }

    /// Runs in a separate process and prints the result of each write.
    static final class WriteNowFiveTimes {
        private WriteNowFiveTimes() {}

        public static void main(String[] arguments) throws IOException {
            try (FileDevice device = FileDevice.open(FileOptions.of(Path.of(arguments[0])))) {
                for (int attempt = 0; attempt < 5; attempt++) {
                    System.out.println(device.writeNow(0, ByteBuffer.allocateDirect(4096)));
                }
            }
        }
    }

    /// Runs in a separate process. Prints the byte that it wrote and read back, and whether a non-blocking
    /// read of it succeeded.
    static final class WriteAndReadDirectly {
        private WriteAndReadDirectly() {}

        public static void main(String[] arguments) throws Exception {
            FileOptions options = FileOptions.of(Path.of(arguments[0])).with(CacheMode.NONE);
            try (FileDevice device = FileDevice.open(options)) {
                BlockDeviceContract.runAll(1, _ -> {
                    ByteBuffer block =
                            ByteBuffer.allocateDirect(8192).alignedSlice(4096).limit(4096);
                    device.write(0, block.put(0, (byte) 7), WriteFlag.NONE);
                    device.read(0, block.clear().limit(4096).put(0, (byte) 0));
                    System.out.println(block.get(0));
                });
                System.out.println(device.readNow(0, ByteBuffer.allocateDirect(4096)));
            }
        }
    }

    /// Runs in a separate process and prints the results of three flushes.
    static final class FlushThrice {
        private FlushThrice() {}

        public static void main(String[] arguments) throws IOException {
            FileOptions options = FileOptions.of(Path.of(arguments[0]));
            CacheMode mode = CacheMode.valueOf(arguments[1]);
            try (FileDevice device = FileDevice.open(options.with(mode))) {
                new Gate(device).write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
                for (int attempt = 0; attempt < 3; attempt++) {
                    try {
                        device.flush();
                        System.out.println("done");
                    } catch (BlockException e) {
                        System.out.println(e.kind() + " " + e.getMessage());
                    }
                }
            }
        }
    }
}
