package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.nio.ByteBuffer;
import java.util.List;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtensionConfigurationException;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Each way in which a test can receive [WithNbdServer] gives it the disk and the faults.
class AnnotationLookupTest {
    private static final int SIZE = 8192;
    private static final String FAULT = "read,nth=1,error=EIO";

    private static void expectSettings(TestServer server) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(server.uri()))) {
            assertEquals(SIZE, disk.size());
            assertThrows(BlockException.class, () -> disk.read(0, ByteBuffer.allocate(512)));
        }
    }

    @Retention(RetentionPolicy.RUNTIME)
    @WithNbdServer(size = SIZE, faults = FAULT)
    @interface Faulty {}

    @WithNbdServer(size = SIZE, faults = FAULT)
    interface FaultyInterface {}

    abstract static class Reads {
        @Test
        void reads(TestServer server) throws IOException {
            expectSettings(server);
        }
    }

    @WithNbdServer(size = SIZE, faults = FAULT)
    abstract static class AnnotatedBase extends Reads {}

    @Faulty
    abstract static class ComposedBase extends Reads {}

    abstract static class NestingBase {
        @Nested
        class Inner extends Reads {}
    }

    static class SubclassCase extends AnnotatedBase {}

    static class ComposedCase extends ComposedBase {}

    static class InterfaceCase extends Reads implements FaultyInterface {}

    @Faulty
    static class InheritedNestedCase extends NestingBase {}

    @WithNbdServer(size = 512)
    static class NearestCase {
        @Nested
        @Faulty
        class Middle {
            @Nested
            class Inner extends Reads {}
        }
    }

    static class RegisteredCase {
        @RegisterExtension
        static final NbdServerExtension SERVER = NbdServerExtension.memory(SIZE);

        @Test
        @WithNbdServer(faults = FAULT)
        void reads(TestServer server) throws IOException {
            expectSettings(server);
        }
    }

    @ParameterizedTest
    @ValueSource(
            classes = {
                SubclassCase.class,
                ComposedCase.class,
                InterfaceCase.class,
                InheritedNestedCase.class,
                NearestCase.class,
                RegisteredCase.class
            })
    void the_test_gets_the_disk_and_the_faults(Class<?> testClass) {
        assertEquals(new InnerRun(1, List.of()), InnerRun.of(testClass));
    }

    @WithNbdServer(size = SIZE, faults = FAULT)
    static class ConflictCase extends Reads {
        @RegisterExtension
        static final NbdServerExtension SERVER = NbdServerExtension.memory(512);
    }

    @Test
    void a_size_for_a_registered_disk_is_rejected() {
        assertInstanceOf(
                ExtensionConfigurationException.class,
                InnerRun.of(ConflictCase.class).failures().getFirst());
    }
}
