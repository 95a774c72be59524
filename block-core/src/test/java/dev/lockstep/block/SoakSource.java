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

/// Additional arguments of a parameterized test, which only `./verify --soak` uses. Each value has
/// the comma-separated arguments of one invocation, which JUnit converts to the types of the parameters.
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
@ArgumentsSource(SoakSource.Provider.class)
public @interface SoakSource {
    String[] value();

    final class Provider implements ArgumentsProvider {
        @Override
        public Stream<Arguments> provideArguments(ParameterDeclarations parameters, ExtensionContext context) {
            SoakSource source = context.getRequiredTestMethod().getAnnotation(SoakSource.class);
            return Rounds.isSoak()
                    ? Stream.of(source.value()).map(row -> Arguments.of((Object[]) row.split(", *", -1)))
                    : Stream.empty();
        }
    }
}
