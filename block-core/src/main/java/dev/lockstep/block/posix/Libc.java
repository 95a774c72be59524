package dev.lockstep.block.posix;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemorySegment;
import java.lang.invoke.MethodHandle;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.NoSuchElementException;

/// Calls functions of the C library on 64-bit Linux through one signature: six `long` arguments and
/// a `long` result.
///
/// The JVM generates code for each signature that it links, which is slow at start-up. One
/// signature that captures `errno` covers every function with up to six integer or address
/// parameters. Both ABIs (x86_64 and aarch64) pass those in registers, whatever their width and
/// also to variadic functions, and a function ignores the registers that it does not use.
///
/// - The caller widens narrower arguments to `long`.
/// - **An `int` result must be cast to `int`**, because its upper half is undefined.
/// - Addresses are numbers. The caller keeps the memory alive.
///
/// For the same reason, functions are called by address and not through bound method handles.
@SuppressWarnings("restricted") // the one class that binds functions of the C library
public final class Libc {
    private static final int PARAMETERS = 6;

    private static final Linker LINKER = Linker.nativeLinker();

    private static final MethodHandle ANY = LINKER.downcallHandle(
            FunctionDescriptor.of(JAVA_LONG, JAVA_LONG, JAVA_LONG, JAVA_LONG, JAVA_LONG, JAVA_LONG, JAVA_LONG),
            Linker.Option.captureCallState("errno"));

    private static final Function DLSYM = new Function(LINKER.defaultLookup().findOrThrow("dlsym"));

    /// A function of the C library.
    public record Function(MemorySegment address) {
        /// Calls the function.
        ///
        /// @param errno receives the error number; at least [#ERRNO_BYTES] of native memory
        public long call(MemorySegment errno, long a, long b, long c, long d, long e, long f) {
            try {
                return (long) ANY.invokeExact(address, errno, a, b, c, d, e, f);
            } catch (RuntimeException | Error thrown) {
                throw thrown;
            } catch (Throwable thrown) {
                throw new IllegalStateException(thrown);
            }
        }
    }

    /// The size and alignment of `errno`, in bytes.
    public static final int ERRNO_BYTES = Integer.BYTES;

    /// The page size in bytes: 4 KiB on x86_64, up to 64 KiB on aarch64.
    public static final int PAGE_BYTES = call("getpagesize");

    private Libc() {}

    /// Looks up a function as the dynamic linker would for a C program, so that `LD_PRELOAD` can
    /// replace it to inject faults. The JDK's default lookup searches only libc.
    public static Function function(String name) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment errno = arena.allocate(ERRNO_BYTES, ERRNO_BYTES);
            long found = DLSYM.call(errno, 0, text(arena, name), 0, 0, 0, 0);
            return new Function(found == 0 ? LINKER.defaultLookup().findOrThrow(name) : MemorySegment.ofAddress(found));
        } catch (NoSuchElementException e) {
            throw new IllegalStateException("no function " + name + " in the C library", e);
        }
    }

    /// Looks up and calls a rarely used function that returns an `int`.
    ///
    /// @param arguments at most six
    public static int call(String name, long... arguments) {
        long[] a = Arrays.copyOf(arguments, PARAMETERS);
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment errno = arena.allocate(ERRNO_BYTES, ERRNO_BYTES);
            return (int) function(name).call(errno, a[0], a[1], a[2], a[3], a[4], a[5]);
        }
    }

    /// Copies a string to native memory and returns its address.
    public static long text(Arena arena, String text) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        MemorySegment string = arena.allocate(bytes.length + 1L);
        string.asByteBuffer().put(bytes);
        return string.address();
    }
}
