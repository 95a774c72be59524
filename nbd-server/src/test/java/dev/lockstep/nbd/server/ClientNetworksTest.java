package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class ClientNetworksTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            10.0.0.7            | 10.0.0.7        | true
            10.0.0.7            | 10.0.0.8        | false
            10.0.0.0/23         | 10.0.1.255      | true
            10.0.0.0/23         | 10.0.2.0        | false
            10.0.0.9/24         | 10.0.0.1        | true
            200.0.0.0/8         | ::ffff:200.1.1.1 | true
            ::ffff:10.0.0.0/120 | 10.0.0.1        | true
            ::ffff:10.0.0.0/120 | 10.0.1.1        | false
            0.0.0.0/0           | 192.0.2.1       | true
            0.0.0.0/0           | ::1             | false
            ::/0                | 192.0.2.1       | false
            FD00::/8            | fd12::1         | true
            [::1]               | ::1             | true
            ::1, 10.0.0.0/8     | 10.9.9.9        | true
            ::1 10.0.0.0/8      | ::2             | false
            """)
    void a_client_is_matched_by_its_prefix(String networks, String client, boolean allowed) {
        assertEquals(allowed, ClientNetworks.of(networks).allows(InetAddress.ofLiteral(client)));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "localhost",
                "10.1",
                "010.0.0.1",
                "10.0.0.256",
                "10.0.0.0/33",
                "10.0.0.0/",
                "10.0.0.*",
                "10.0.0.0/255.0.0.0",
                "10.0.0.1:10809",
                "::/129",
                "::ffff:10.0.0.0/8"
            })
    void a_malformed_network_is_named(String text) {
        String message = String.valueOf(assertThrows(IllegalArgumentException.class, () -> ClientNetworks.of(text))
                .getMessage());
        assertTrue(message.startsWith("'%s' is not a valid network".formatted(text)), message);
    }

    @Test
    void an_empty_list_does_not_mean_any() {
        assertThrows(IllegalArgumentException.class, ClientNetworks::of);
    }
}
