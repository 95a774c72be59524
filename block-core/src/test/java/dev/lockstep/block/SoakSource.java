package dev.lockstep.block;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.ArgumentsProvider;
import org.junit.jupiter.params.provider.ArgumentsSource;
import org.junit.jupiter.params.support.ParameterDeclarations;

/// Additional arguments of a parameterized test, which only `./verify --soak` uses. JUnit converts
/// each to the type of the test's first parameter.
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
@ArgumentsSource(SoakSource.Provider.class)
public @interface SoakSource {
    String[] value();

    final class Provider implements ArgumentsProvider {
        @Override
        public Stream<Arguments> provideArguments(ParameterDeclarations parameters, ExtensionContext context) {
            SoakSource source = context.getRequiredTestMethod().getAnnotation(SoakSource.class);
            return Rounds.isSoak() ? Stream.of(source.value()).map(Arguments::of) : Stream.empty();
        }
    }
}
