package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class GuestFenceTest {
    @ParameterizedTest
    @CsvSource({
        "plan, false",
        "plan cancel, true",
        "plan reinstate, true",
        "depose cancel, false",
        "depose leave, false",
        "depose reinstate, false",
        "depose reinstate plan cancel reinstate, false",
        "depose reinstate leave, true",
        "depose leave reinstate, true"
    })
    void a_deposed_guest_never_writes(String events, boolean isWritable) {
        AtomicBoolean hasGuest = new AtomicBoolean(true);
        GuestFence fence = new GuestFence(hasGuest::get);
        for (String event : events.split(" ", -1)) {
            switch (event) {
                case "depose" -> fence.depose();
                case "reinstate" -> fence.reinstate();
                case "leave" -> hasGuest.set(false);
                default -> fence.setFailingOver(event.equals("plan"));
            }
            fence.openIfUnused();
        }
        assertEquals(isWritable, fence.reason() == null);
    }
}
