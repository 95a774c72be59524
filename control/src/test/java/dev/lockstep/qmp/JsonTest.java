package dev.lockstep.qmp;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import org.junit.jupiter.api.Test;

class JsonTest {
    enum Side {
        PRIMARY;

        @Override
        public String toString() {
            return "the primary";
        }
    }

    record Sample(Side side, String name) {}

    @Test
    void a_record_has_its_components_in_order_and_enums_by_name() {
        assertEquals("{\"side\":\"PRIMARY\",\"name\":\"é\"}", Json.text(Json.of(new Sample(Side.PRIMARY, "é"))));
    }

    @Test
    void whatever_is_parsed_can_be_printed() throws IOException {
        String deepest = "[".repeat(Json.NESTING_MAX) + "]".repeat(Json.NESTING_MAX);

        assertEquals(deepest, Json.text(Json.parse(deepest)));
    }
}
