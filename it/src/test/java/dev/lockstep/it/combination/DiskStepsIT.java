package dev.lockstep.it.combination;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/// Interrupts each command of `lockstep disk` at each of its steps. The seed chooses the formats and the storage.
@NeedsRoot
@SoakOnly
class DiskStepsIT {
    @Test
    @Timeout(value = 1, unit = TimeUnit.DAYS) // each case has its own limit
    void a_command_survives_a_kill_and_a_power_cut_at_each_step() throws Exception {
        String selection = System.getProperty("lockstep.case", "");
        Case given = selection.isEmpty() ? Case.EMPTY : Case.parse(selection);
        Generator generator = new Generator(Seeds.get());
        CaseRunner runner = new CaseRunner();
        for (String operation : Dimension.OPERATION.choices()) {
            for (String ending : new String[] {"quit", "power-cut"}) {
                if (operation.startsWith("disk-")
                        && given.is(Dimension.OPERATION, "", operation)
                        && given.is(Dimension.ENDING, "", ending)) {
                    visitSteps(
                            runner,
                            generator.sample(
                                    given.with(Dimension.OPERATION, operation).with(Dimension.ENDING, ending)));
                }
            }
        }
        runner.assertAllPassed();
    }

    private static void visitSteps(CaseRunner runner, Case chosen) throws Exception {
        for (int step = 1; ; step++) {
            CrashPoint crash = new CrashPoint(step);
            runner.run(chosen, null, crash);
            if (!crash.isReached()) {
                if (step == 1) {
                    runner.assertAllPassed();
                }
                assertTrue(step > 1, "no step was reached in " + chosen);
                return;
            }
        }
    }
}
