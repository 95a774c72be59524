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

/// A shared library that is loaded at run time. As in [Libc], all functions are called with one
/// signature: eight `long` arguments and a `long` result. A function ignores the extra arguments.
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

    /// How a function reports its result and errors.
    public enum Returns {
        /// An `int`; if it is negative, `errno` holds the error.
        INT,
        /// A `long`; if it is negative, `errno` holds the error.
        LONG,
        /// An address; if it is 0, `errno` holds the error.
        ADDRESS,
        /// An `int` that is a negated error number on failure.
        STATUS
    }

    /// A function of the library.
    public record Function(MemorySegment address, Returns returns) {
        /// Calls the function.
        ///
        /// @return its result, or a negated error number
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

        /// Returns `errno`, or `EIO` for a failure that did not set it.
        private static int number(MemorySegment errno) {
            int number = errno.asByteBuffer().order(ByteOrder.nativeOrder()).getInt(0);
            return number == 0 ? EIO : number;
        }
    }

    private NativeLibrary(SymbolLookup symbols) {
        this.symbols = symbols;
    }

    /// Loads a library from the dynamic linker's search path.
    ///
    /// @param file the versioned file name, such as `libz.so.1`
    /// @param system the storage system's name, for the error message
    /// @param packageName the Debian package that contains the library
    /// @throws BlockException if the library is not installed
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

    /// Looks up a function by name.
    public Function find(String name, Returns returns) throws BlockException {
        return new Function(
                symbols.find(name)
                        .orElseThrow(() -> new BlockException(
                                Kind.UNSUPPORTED,
                                "the installed client library is too old: it lacks the function " + name)),
                returns);
    }
}
