package dev.lockstep.block.gluster;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.gluster.GlusterPlace.Server;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

final class GlusterPlaceTest {
    @ParameterizedTest
    @CsvSource({
        "gluster://h/v/a.img, tcp, h, 24007, a.img",
        "gluster+tcp://1.2.3.4/v/dir/a.img, tcp, 1.2.3.4, 24007, dir/a.img",
        "gluster+tcp://h:24008/v/a%20b, tcp, h, 24008, a b",
        "gluster://[1:2::8]:24009/v/a, tcp, 1:2::8, 24009, a",
        "gluster://node_1/v/a, tcp, node_1, 24007, a",
        "gluster:///v/a, tcp, localhost, 24007, a",
        "gluster+unix:///v/dir/a?socket=/run/g.socket, unix, /run/g.socket, 0, dir/a"
    })
    void a_uri_names_a_file(String uri, String transport, String host, int port, String path) throws BlockException {
        assertEquals(new GlusterPlace(List.of(new Server(transport, host, port)), "v", path), GlusterPlace.parse(uri));
    }

    @ParameterizedTest
    @CsvSource({
        "gluster+rdma://h/v/a, no longer supports RDMA",
        "gluster://h/v, file name is missing",
        "gluster://h/v/, file name is missing",
        "gluster://h//a, file name is missing",
        "gluster://h/v/a?socket=/s, gluster+unix",
        "gluster+unix://h/v/a?socket=/s, write gluster",
        "gluster+unix:///v/a, write gluster",
        "gluster://h:x/v/a, is not a valid server",
        "gluster://h:65536/v/a, is not a valid server",
        "gluster://h/v/a#b, as %23",
        "gluster://h/v/a b, write gluster"
    })
    void an_invalid_uri_is_rejected_with_a_reason(String uri, String part) {
        BlockException e = assertThrows(BlockException.class, () -> GlusterPlace.parse(uri));
        assertTrue(e.getMessage().contains(part), e.getMessage());
    }

    @Test
    void a_location_round_trips_through_its_text_form() throws BlockException {
        for (String uri : List.of("gluster://[::1]:5/v/a", "gluster://h/v/d/a", "gluster+unix:///v/a?socket=/s")) {
            assertEquals(uri, GlusterPlace.parse(uri).text());
        }
    }
}
