package dev.lockstep.colo.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

/// Each way in which a test can receive [WithPair] gives it those settings, and not the enclosing class's.
@WithPair(size = 2 << 20)
@Slow
class PairLookupTest {
    private static final int SIZE = 1 << 20;

    @Retention(RetentionPolicy.RUNTIME)
    @WithPair(size = SIZE)
    @interface Small {}

    @Small
    interface SmallInterface {}

    abstract static class Opens {
        @Test
        void the_disk_has_the_size(TestPair pair) throws IOException {
            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(pair.a().uri()))) {
                assertEquals(SIZE, disk.size());
            }
        }
    }

    @Small
    abstract static class NestingBase {
        @Nested
        class Inner extends Opens {}
    }

    @Nested
    class Subclass extends NestingBase {}

    @Nested
    class Implementation extends Opens implements SmallInterface {}
}
