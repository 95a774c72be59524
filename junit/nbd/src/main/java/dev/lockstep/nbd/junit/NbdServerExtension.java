package dev.lockstep.nbd.junit;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.server.ServerFault;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionConfigurationException;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/// Gives each test an NBD server of its own, as a parameter of type [TestServer].
///
/// ```java
/// class CopyTest {
///     @RegisterExtension
///     static final NbdServerExtension NBD =
///             NbdServerExtension.random(1 << 20, 7)
///                     .with("empty", () -> new MemoryDevice(1 << 20))
///                     .without(Degradation.NO_ZEROES);
///
///     @Test
///     void a_disk_is_copied(TestServer server) throws Exception {
///         Process copy = new ProcessBuilder("nbdcopy", "" + server.uri(), "" + server.uri("empty")).start();
///         assertEquals(0, copy.waitFor());
///         assertArrayEquals(server.bytes("", 0, 1 << 20), server.bytes("empty", 0, 1 << 20));
///     }
/// }
/// ```
///
/// For a disk in memory and nothing else, the annotation [WithNbdServer] is shorter.
public final class NbdServerExtension implements BeforeEachCallback, AfterEachCallback, ParameterResolver {
    private static final Namespace NAMESPACE = Namespace.create(NbdServerExtension.class);

    static final long SIZE_DEFAULT = 1 << 20;

    private final Setup setup;

    /// Opens the disk of one test. The extension closes it.
    public interface Disk {
        /// Called before each test.
        BlockDevice open() throws Exception;
    }

    /// The configuration of a test's server.
    ///
    /// @param disks by export name
    /// @param unixSocket whether the server listens on a Unix socket rather than on TCP
    /// @param forgiving whether protocol violations are ignored
    record Setup(
            Map<String, Disk> disks,
            Set<Degradation> degradations,
            List<ServerFault> faults,
            boolean unixSocket,
            boolean forgiving) {
        Setup {
            disks = Collections.unmodifiableMap(new LinkedHashMap<>(disks));
        }
    }

    /// For [WithNbdServer].
    NbdServerExtension() {
        this(new Setup(Map.of(), Set.of(), List.of(), false, false));
    }

    private NbdServerExtension(Setup setup) {
        this.setup = setup;
    }

    /// Serves one disk as the default export, whose name is empty.
    public static NbdServerExtension serving(Disk disk) {
        return new NbdServerExtension().with("", disk);
    }

    /// Serves an empty in-memory disk.
    public static NbdServerExtension memory(long bytes) {
        return serving(() -> new MemoryDevice(bytes));
    }

    /// Serves an in-memory disk with the given contents.
    public static NbdServerExtension containing(byte[] bytes) {
        byte[] contents = bytes.clone();
        return serving(() -> {
            MemoryDevice disk = new MemoryDevice(contents.length);
            disk.write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
            return disk;
        });
    }

    /// Serves an in-memory disk of pseudo-random bytes, which the seed determines.
    public static NbdServerExtension random(int bytes, long seed) {
        byte[] contents = new byte[bytes];
        new Random(seed).nextBytes(contents);
        return containing(contents);
    }

    /// Serves a raw image. All tests share the file, so writes persist between them.
    public static NbdServerExtension file(Path image) {
        return serving(() -> FileDevice.open(FileOptions.of(image)));
    }

    /// Adds an export, or replaces the one of that name.
    public NbdServerExtension with(String export, Disk disk) {
        Map<String, Disk> disks = new LinkedHashMap<>(setup.disks);
        disks.put(export, disk);
        return new NbdServerExtension(
                new Setup(disks, setup.degradations, setup.faults, setup.unixSocket, setup.forgiving));
    }

    /// Disables protocol features, as in an older server.
    public NbdServerExtension without(Degradation... these) {
        return new NbdServerExtension(
                new Setup(setup.disks, Set.of(these), setup.faults, setup.unixSocket, setup.forgiving));
    }

    /// Listens on a Unix socket instead of TCP.
    public NbdServerExtension overUnixSocket() {
        return new NbdServerExtension(new Setup(setup.disks, setup.degradations, setup.faults, true, setup.forgiving));
    }

    /// Does not fail a test whose client violates the protocol.
    public NbdServerExtension forgiving() {
        return new NbdServerExtension(new Setup(setup.disks, setup.degradations, setup.faults, setup.unixSocket, true));
    }

    @Override
    public void beforeEach(ExtensionContext context) throws Exception {
        store(context).put(this, TestServer.start(setup(context)));
    }

    @Override
    public void afterEach(ExtensionContext context) throws Exception {
        TestServer server = store(context).remove(this, TestServer.class);
        if (server != null) {
            server.finish();
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == TestServer.class;
    }

    @Override
    public TestServer resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return server(context);
    }

    /// JUnit ignores the extension of an annotation if an instance is already registered, so that one applies it.
    private Setup setup(ExtensionContext context) {
        // The parents are the test's class and, for a nested test, the classes around it.
        WithNbdServer settings = Stream.iterate(
                        Optional.of(context), Optional::isPresent, each -> each.flatMap(ExtensionContext::getParent))
                .flatMap(each ->
                        AnnotationSupport.findAnnotation(
                                each.flatMap(ExtensionContext::getElement), WithNbdServer.class)
                                .stream())
                .findFirst()
                .orElse(null);
        if (settings == null) {
            return setup.disks.isEmpty() ? memory(SIZE_DEFAULT).setup : setup;
        }
        if (!setup.disks.isEmpty() && settings.size() != SIZE_DEFAULT) {
            throw new ExtensionConfigurationException(
                    "@WithNbdServer cannot set the size, because a registered NbdServerExtension provides the disks: remove one of them");
        }
        return new Setup(
                setup.disks.isEmpty() ? memory(settings.size()).setup.disks : setup.disks,
                Stream.concat(setup.degradations.stream(), Stream.of(settings.without()))
                        .collect(Collectors.toSet()),
                Stream.concat(
                                setup.faults.stream(),
                                Stream.of(settings.faults()).map(ServerFault::parse))
                        .toList(),
                setup.unixSocket,
                setup.forgiving);
    }

    private TestServer server(ExtensionContext context) {
        TestServer server = store(context).get(this, TestServer.class);
        if (server == null) {
            throw new IllegalStateException(
                    "a TestServer is available only during a test, not in a constructor or a @BeforeAll method");
        }
        return server;
    }

    private static Store store(ExtensionContext context) {
        return context.getStore(NAMESPACE);
    }
}
