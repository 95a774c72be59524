package dev.lockstep.cluster.volume;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.RecordJson;
import java.io.IOException;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class VolumeClaimTest {
    @ParameterizedTest
    @CsvSource({"db, OPERATOR, ORCHESTRATOR", "csi-db, ORCHESTRATOR, OPERATOR"})
    void the_owner_of_a_claim_of_an_earlier_release_is_presumed(String volume, ClaimOwner presumed, ClaimOwner other)
            throws IOException {
        String stored = """
                {"volume":"%s","volumeId":"1","id":"a","holder":"alpha","former":{},"fenced":true}""".formatted(volume);
        VolumeClaim old = RecordJson.parse(stored, VolumeClaim.class);
        assertEquals(presumed, old.owner());
        assertTrue(old.admits(ClaimOwner.ORCHESTRATOR));
        assertFalse(RecordJson.parse(RecordJson.text(old.withOwner(other)), VolumeClaim.class)
                .admits(presumed));
        // An earlier release keeps the members that it does not know when it passes a claim on.
        assertEquals(
                presumed,
                RecordJson.read(RecordJson.tree(old.withOwner(other)).put("id", "b"), VolumeClaim.class)
                        .owner());
    }
}
