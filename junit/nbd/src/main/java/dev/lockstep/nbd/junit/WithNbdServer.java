package dev.lockstep.nbd.junit;

import dev.lockstep.nbd.Degradation;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/// Serves a disk in memory to a test that takes a [TestServer], or to all tests of a class, its subclasses and
/// its nested classes. The nearest annotation applies: that of the method, then that of its class, then that of an
/// enclosing class. With a registered [NbdServerExtension], it adds to that server's faults and omitted features.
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
@Inherited
@ExtendWith(NbdServerExtension.class)
public @interface WithNbdServer {
    /// The size of the disk in bytes.
    long size() default NbdServerExtension.SIZE_DEFAULT;

    /// The protocol features to disable.
    Degradation[] without() default {};

    /// The faults to inject, in the syntax of [dev.lockstep.nbd.server.ServerFault#parse].
    String[] faults() default {};
}
