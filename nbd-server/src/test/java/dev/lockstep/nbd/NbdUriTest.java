package dev.lockstep.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.conformance.Covers;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class NbdUriTest {
    @ParameterizedTest
    @CsvSource({
        "nbd://example.com/disk, example.com:10809, disk",
        "nbd+unix:///disk?socket=nbd.sock, unix:nbd.sock, disk",
        "nbd://example.com/, example.com:10809, ''",
        "nbd://example.com, example.com:10809, ''",
        "nbd://example.com//disk, example.com:10809, /disk",
        "nbd://example.com/hello%20world, example.com:10809, hello world",
        "nbd://[::1]:7/x, [::1]:7, x",
        "nbd://[::1], [::1]:10809, ''",
        "nbd:///x, localhost:10809, x",
        "NBD://host/x, host:10809, x",
        "nbd://me@host:5/x, host:5, x",
        "nbd://[fe80::1%25eth0]/x, [fe80::1%eth0]:10809, x",
        "nbd://[fe80::1%eth0]:7/x, [fe80::1%eth0]:7, x",
        "nbd://my%2Dhost/x, my-host:10809, x",
        "nbd+unix://?socket=/run/%C3%A9.sock, unix:/run/é.sock, ''",
    })
    @Covers("port")
    void the_examples_of_the_specification_parse_as_documented(String text, String address, String export) {
        assertEquals(new NbdUri(Address.parse(address), export), NbdUri.parse(text));
    }

    @ParameterizedTest
    @CsvSource({
        "nbd:host:1, host:1, ''",
        "nbd:[::1]:1:exportname=x, [::1]:1, x",
        "nbd:[fe80::1%eth0]:1, [fe80::1%eth0]:1, ''",
        "nbd:host:1:exportname=a:b://c:exportname=d%20, host:1, a:b://c:exportname=d%20",
        "nbd:unix:/run/a:b.sock:exportname=x, unix:/run/a:b.sock, x",
    })
    void the_legacy_syntax_without_a_uri_is_accepted(String text, String address, String export) {
        assertEquals(new NbdUri(Address.parse(address), export), NbdUri.parse(text));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "nbd://localhost:10809/",
                "nbd://[fe80::1%25eth0]:1/",
                "nbd://[::1]:1/a%20b/c%3F%25",
                "nbd+unix:///vm1?socket=/run/a%20b%26c.sock",
            })
    void a_uri_is_formatted_as_it_was_parsed(String text) {
        assertEquals(text, NbdUri.parse(text).format());
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "",
                "disk.raw",
                "nbd:host",
                "nbd:host:exportname=x",
                "nbd:unix:",
                "http://x/",
                "nbd://host:x/",
                "nbd://host/%2",
                "nbd://host/%",
                "nbd://host/%zz",
                "nbd://host/%FF",
                "nbd://host/%00",
                "nbd://host/x#y",
                "nbd://host/x?socket=/a",
                "nbd://host/x?colour=red",
                "nbd+unix:///x",
                "nbd+unix:///x?socket=",
                "nbd+unix://host/x?socket=/a",
                "nbd+unix:///x?socket=%00abstract",
                "nbd+vsock://2:10809/x"
            })
    void an_invalid_uri_is_rejected_with_an_explanation(String text) {
        assertTrue(refusal(text).length() > 20, text);
    }

    @Test
    void nbds_asks_for_tls_and_its_parameters_survive_formatting() {
        assertEquals(UriTls.DEFAULT, NbdUri.parse("nbds://host/x").tls());
        assertNull(NbdUri.parse("nbd://host/x").tls());
        NbdUri psk = NbdUri.parse("nbds+unix://alice@/x?socket=/a&tls-psk-file=/k");
        assertEquals(new UriTls(null, Path.of("/k"), "alice", null, true), psk.tls());
        for (NbdUri uri : List.of(
                psk, NbdUri.parse("nbds://host:1/x?tls-certificates=/c%20c&tls-hostname=other&tls-verify-peer=0"))) {
            assertEquals(uri, NbdUri.parse(uri.format()));
        }
    }

    @Test
    void tls_parameters_require_nbds_and_valid_values() {
        assertTrue(refusal("nbd://host/x?tls-hostname=y").contains("scheme nbds"));
        for (String query : List.of(
                "tls-type=anon",
                "tls-type=psk",
                "tls-verify-peer=maybe",
                "tls-certificates=/a&tls-psk-file=/b",
                "tls-colour=red")) {
            assertTrue(refusal("nbds://host/x?" + query).contains("tls-"), query);
        }
    }

    private static String refusal(String text) {
        return String.valueOf(assertThrows(IllegalArgumentException.class, () -> NbdUri.parse(text))
                .getMessage());
    }
}
