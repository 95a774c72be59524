package dev.lockstep.nbd.junit;

import dev.lockstep.nbd.Degradation;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/// Serves a disk in memory to a test that takes a [TestServer], or to all tests of a class. An annotation
/// on a method overrides that on its class.
///
/// ```java
/// class ImportTest {
///     @Test
///     @WithNbdServer(size = 1 << 20, without = Degradation.NO_STRUCTURED, faults = "read,nth=1,error=EIO")
///     void a_read_that_fails_once_is_reported(TestServer server) throws Exception {
///         try (RemoteDevice device = RemoteDevice.open(RemoteOptions.of(server.uri()))) {
///             assertThrows(BlockException.class, () -> device.read(0, ByteBuffer.allocate(512)));
///             device.read(0, ByteBuffer.allocate(512));
///         }
///     }
/// }
/// ```
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(NbdServerExtension.class)
public @interface WithNbdServer {
    /// The size of the disk in bytes.
    long size() default 1 << 20;

    /// The protocol features to disable.
    Degradation[] without() default {};

    /// The faults to inject, in the syntax of [dev.lockstep.nbd.server.ServerFault#parse].
    String[] faults() default {};
}
