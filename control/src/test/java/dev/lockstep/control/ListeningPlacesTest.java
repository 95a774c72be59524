package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Address.Tcp;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

class ListeningPlacesTest {
    private static ListeningPlaces places(@Nullable Long to, @Nullable Boolean ipv4) throws IOException {
        return ListeningPlaces.tcp("localhost", 1000, to, ipv4, null, false);
    }

    @Test
    void the_first_free_port_of_a_range_is_taken() throws IOException {
        List<Address> tried = new ArrayList<>();
        Address taken = places(1005L, null).listen((address, _) -> {
            tried.add(address);
            if (tried.size() < 3) {
                throw new IOException("in use");
            }
            return address;
        });
        assertEquals(new Tcp("localhost", 1002), taken);
        assertEquals(3, tried.size());
    }

    @Test
    void the_last_error_is_reported_if_no_port_is_free() throws IOException {
        ListeningPlaces two = places(1001L, null);
        IOException failure = assertThrows(
                IOException.class,
                () -> two.listen((address, _) -> {
                    throw new IOException("in use: " + address);
                }));
        assertEquals("in use: localhost:1001", failure.getMessage());
    }

    @Test
    void the_address_family_selects_the_address() throws IOException {
        assertEquals(new Tcp("127.0.0.1", 1000), places(null, true).first());
    }

    @Test
    void conflicting_options_are_rejected() {
        assertThrows(IllegalArgumentException.class, () -> places(999L, null));
        IllegalArgumentException name = assertThrows(
                IllegalArgumentException.class, () -> ListeningPlaces.tcp("localhost", 1, null, null, null, true));
        assertTrue(String.valueOf(name.getMessage()).contains("'localhost'"));
        assertThrows(
                IllegalArgumentException.class, () -> ListeningPlaces.tcp("localhost", 1, null, false, false, false));
    }
}
