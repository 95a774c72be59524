package dev.lockstep.it.runner;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletionService;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/// Starts jobs in their order, as soon as their module is built and the machine has capacity. A failure stops no other
/// job. One thread calls all methods, and the listener.
final class Scheduler {
    /// System tests often wait. With more at a time, each takes longer, and its heartbeats use more CPU time.
    static final int PARALLEL_CLASSES = 3;

    static final int REPETITIONS_MAX = 3;

    /// The shares of the capacity that a class or a step takes, and a JVM that runs two classes at a time.
    private static final int CLASS_WEIGHT = 2;
    private static final int MODULE_WEIGHT = 3;

    private final Path logs;
    private final int capacity;
    private final Duration grace;
    private final Consumer<Result> listener;
    private final CompletionService<Result> processes =
            new ExecutorCompletionService<>(Thread.ofPlatform().daemon()::start);
    private final List<Job> running = new ArrayList<>();
    private final List<Result> results = new ArrayList<>();
    private int started;

    /// Creates a scheduler whose listener receives each result, and again after a repetition has changed it.
    ///
    /// @param grace how long a job may take beyond five times its expected duration, before it is killed
    Scheduler(Path logs, int parallelClasses, Duration grace, Consumer<Result> listener) {
        this.logs = logs;
        this.capacity = parallelClasses * CLASS_WEIGHT;
        this.grace = grace;
        this.listener = listener;
    }

    /// Starts all jobs, except for the tests of modules that the steps do not build.
    void startAll(List<? extends Job> jobs) throws IOException, InterruptedException {
        for (Job job : jobs) {
            if (!(job instanceof Job.Tests tests) || awaitModule(tests.module())) {
                awaitCapacity(job);
                start(job);
            }
        }
    }

    void awaitBuild() throws IOException, InterruptedException {
        while (isBuilding()) {
            collect();
        }
    }

    /// Waits for all jobs, repeats the first classes that have timed out one at a time, and returns the results.
    List<Result> finish() throws IOException, InterruptedException {
        while (!running.isEmpty()) {
            collect();
        }
        int repetitions = 0;
        for (int index = 0; index < results.size(); index++) {
            for (String type : results.get(index).timedOutClasses()) {
                if (repetitions++ < REPETITIONS_MAX && results.get(index).job() instanceof Job.Tests tests) {
                    Job again = tests.only(type);
                    results.set(
                            index,
                            results.get(index)
                                    .withRepetition(type, JobProcess.run(again, true, limit(again), newLog(again))));
                    listener.accept(results.get(index));
                }
            }
        }
        return List.copyOf(results);
    }

    /// Returns whether the module is built, or false if the build has ended without it.
    private boolean awaitModule(Path module) throws IOException, InterruptedException {
        Path file = module.resolve(Job.Tests.CLASS_PATH);
        while (isBuilding()) {
            // Maven does not write the file atomically.
            if (Files.exists(file)
                    && Files.getLastModifiedTime(file)
                            .toInstant()
                            .plusSeconds(1)
                            .isBefore(Instant.now())) {
                return true;
            }
            collect();
        }
        return Files.exists(file);
    }

    private boolean isBuilding() {
        return running.stream().anyMatch(it -> it.group().equals(Plan.BUILD));
    }

    private void awaitCapacity(Job job) throws IOException, InterruptedException {
        while (!hasCapacity(job)) {
            collect();
        }
    }

    private boolean hasCapacity(Job job) {
        return running.isEmpty() || running.stream().mapToInt(this::weight).sum() + weight(job) <= capacity;
    }

    private int weight(Job job) {
        return switch (job) {
            case Job.Tests tests when tests.runsAlone() -> capacity;
            case Job.Tests tests when !tests.hasOneClass() -> MODULE_WEIGHT;
            default -> CLASS_WEIGHT;
        };
    }

    private void start(Job job) {
        Path log = newLog(job);
        running.add(job);
        processes.submit(() -> JobProcess.run(job, weight(job) >= capacity, limit(job), log));
    }

    private Duration limit(Job job) {
        return grace.plusSeconds(job instanceof Job.Tests tests ? 5L * tests.seconds() : 0);
    }

    private Path newLog(Job job) {
        return logs.resolve(
                "%03d-%s.log".formatted(++started, job.name().split(" ", 2)[0].replace('/', '-')));
    }

    /// Takes the result of a job, if one ends within half a second.
    private void collect() throws IOException, InterruptedException {
        Future<Result> ended = processes.poll(500, TimeUnit.MILLISECONDS);
        if (ended != null) {
            try {
                Result result = ended.get();
                running.remove(result.job());
                results.add(result);
                listener.accept(result);
            } catch (ExecutionException e) {
                throw new IOException("cannot run a job: " + e.getCause(), e);
            }
        }
    }
}
