package dev.lockstep.block.rbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

final class RbdPlaceTest {
    @Test
    void a_name_specifies_the_image_and_connection_options() throws BlockException {
        assertEquals(new RbdPlace("p", "", "i", "", null, null, Map.of()), RbdPlace.parse("rbd:p/i"));
        assertEquals(
                new RbdPlace("p", "n", "i", "s", "u", "/etc/c.conf", Map.of("mon_host", "1.2.3.4:6789")),
                RbdPlace.parse("rbd:p/n/i@s:id=u:conf=/etc/c.conf:mon_host=1.2.3.4\\:6789"));
    }

    @Test
    void a_backslash_escapes_the_next_character() throws BlockException {
        RbdPlace place = RbdPlace.parse("rbd:p\\/q/a\\@b\\:c:key=AQ==:keyring=/a\\\\b");
        assertEquals("p/q", place.pool());
        assertEquals("a@b:c", place.image());
        assertEquals(Map.of("key", "AQ==", "keyring", "/a\\b"), place.settings());
    }

    @ParameterizedTest
    @ValueSource(strings = {"rbd:", "rbd:p", "rbd:p/", "rbd:/i", "rbd:a/b/c/d", "rbd:p/i@a@b"})
    void a_name_without_an_image_is_rejected(String text) {
        BlockException e = assertThrows(BlockException.class, () -> RbdPlace.parse(text));
        assertTrue(e.getMessage().contains("write rbd:POOL/"), e.getMessage());
    }

    @Test
    void an_option_needs_a_value() {
        BlockException e = assertThrows(BlockException.class, () -> RbdPlace.parse("rbd:p/i:id"));
        assertTrue(e.getMessage().contains("'id' has no value"), e.getMessage());
    }
}
