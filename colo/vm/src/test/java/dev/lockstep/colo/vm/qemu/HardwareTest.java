package dev.lockstep.colo.vm.qemu;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.node.ObjectNode;

class HardwareTest {
    private static final String PRIMARY = """
            {"accelerator": "kvm", "machine": "pc-q35-11.1-machine",
             "cpu": {"vendor": "AuthenticAMD", "phys-bits": "48"}, "features": ["avx2", "sse2"]}
            """;

    private static Hardware hardware(String description) throws IOException {
        return new Hardware((ObjectNode) Json.parse(description));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', textBlock = """
            kvm          | tcg            | the accelerator is 'kvm' on the primary and 'tcg' on the secondary
            q35-11.1     | q35-11.0       | the machine type is 'pc-q35-11.1-machine' on the primary
            AuthenticAMD | GenuineIntel   | the CPU vendor is 'AuthenticAMD' on the primary and 'GenuineIntel'
            48           | 46             | the CPU phys-bits is '48' on the primary and '46'
            "avx2"       | "avx"          | only the primary's CPU has the features avx2;
            "avx2"       | "avx2", "gfni" | only the secondary's CPU has the features gfni;
            """)
    void a_difference_is_named(String primary, String secondary, String message) throws IOException {
        Hardware other = hardware(PRIMARY.replace(primary, secondary));
        Unsupported thrown = assertThrows(Unsupported.class, () -> other.requireSame(Json.parse(PRIMARY)));
        assertTrue(String.valueOf(thrown.getMessage()).contains(message), thrown::getMessage);
    }

    @Test
    void equal_hardware_is_accepted() {
        assertDoesNotThrow(() -> hardware(PRIMARY).requireSame(Json.parse(PRIMARY)));
    }
}
