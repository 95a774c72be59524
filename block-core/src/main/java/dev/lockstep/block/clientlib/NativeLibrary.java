package dev.lockstep.block.clientlib;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.lang.invoke.MethodHandle;
import java.nio.ByteOrder;
import java.util.Arrays;
import java.util.Collections;

/// A shared library of the machine. As in [Libc], one signature serves all its functions: eight
/// `long`s to a `long`, of which a function takes as many as it has parameters.
@SuppressWarnings("restricted") // the one class that binds functions of client libraries
public final class NativeLibrary {
    private static final int PARAMETERS = 8;
    private static final int EIO = 5;

    private static final MethodHandle ANY = Linker.nativeLinker()
            .downcallHandle(
                    FunctionDescriptor.of(
                            JAVA_LONG,
                            Collections.nCopies(PARAMETERS, JAVA_LONG).toArray(MemoryLayout[]::new)),
                    Linker.Option.captureCallState("errno"));

    private final SymbolLookup symbols;

    /// What a function returns.
    public enum Returns {
        /// An `int`, which is negative where `errno` says why it failed.
        INT,
        /// The same as a `long`.
        LONG,
        /// An address, which is 0 where `errno` says why it failed.
        ADDRESS,
        /// An `int`, which is minus an error number if it failed.
        STATUS
    }

    /// Where a function is.
    public record Function(MemorySegment address, Returns returns) {
        /// Calls it.
        ///
        /// @return minus an error number if it failed
        public long call(long... arguments) {
            try (Arena arena = Arena.ofConfined()) {
                MemorySegment errno = arena.allocate(Libc.ERRNO_BYTES, Libc.ERRNO_BYTES);
                long result = call(errno, Arrays.copyOf(arguments, PARAMETERS));
                return switch (returns) {
                    case STATUS -> (int) result;
                    case INT -> (int) result < 0 ? -number(errno) : (int) result;
                    case LONG -> result < 0 ? -number(errno) : result;
                    case ADDRESS -> result == 0 ? -number(errno) : result;
                };
            }
        }

        private long call(MemorySegment errno, long[] a) {
            try {
                return (long) ANY.invokeExact(address, errno, a[0], a[1], a[2], a[3], a[4], a[5], a[6], a[7]);
            } catch (RuntimeException | Error thrown) {
                throw thrown;
            } catch (Throwable thrown) {
                throw new IllegalStateException(thrown);
            }
        }

        /// Some failures leave no number.
        private static int number(MemorySegment errno) {
            int number = errno.asByteBuffer().order(ByteOrder.nativeOrder()).getInt(0);
            return number == 0 ? EIO : number;
        }
    }

    /// A function that leaves `errno` alone.
    private static final Function NOTHING =
            new Function(Linker.nativeLinker().defaultLookup().findOrThrow("getpid"), Returns.STATUS);

    private NativeLibrary(SymbolLookup symbols) {
        this.symbols = symbols;
    }

    /// Looks for a library as the dynamic linker does.
    ///
    /// @param file its name with its version: `libz.so.1`
    /// @param system what it is the client library of, for people
    /// @param packageName the package of Debian that it is in
    /// @throws BlockException if the machine has none
    public static NativeLibrary load(String file, String system, String packageName) throws BlockException {
        try {
            return new NativeLibrary(SymbolLookup.libraryLookup(file, Arena.global()));
        } catch (IllegalArgumentException e) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "cannot open a %s disk: its client library %s cannot be loaded; install the package %s"
                            .formatted(system, file, packageName),
                    e);
        }
    }

    /// Returns the calling thread's `errno`.
    ///
    /// @deprecated the JVM may overwrite `errno` before a callback reaches Java code; see
    ///     [LibraryDisk#errorOf]
    @Deprecated
    public static int errno() {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment errno = arena.allocate(Libc.ERRNO_BYTES, Libc.ERRNO_BYTES);
            long _ = NOTHING.call(errno, new long[PARAMETERS]);
            return Function.number(errno);
        }
    }

    /// A function of this name.
    public Function find(String name, Returns returns) throws BlockException {
        return new Function(
                symbols.find(name)
                        .orElseThrow(() -> new BlockException(
                                Kind.UNSUPPORTED,
                                "the installed client library is too old: it lacks the function " + name)),
                returns);
    }
}
