<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dev.lockstep</groupId>
    <artifactId>lockstep-parent</artifactId>
    <version>0.2.0-SNAPSHOT</version>
  </parent>
  <!-- Programs written for a release get both the pair and the hub from this artifact. It is a jar, because they declare no type. -->
  <artifactId>colo</artifactId>
  <description>All replication modules: the pair, the agent and the hub.</description>

  <properties>
    <lockstep.module>dev.lockstep.colo.all</lockstep.module>
  </properties>

  <dependencies>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>colo-core</artifactId>
    </dependency>
    <dependency>
      <groupId>dev.lockstep</groupId>
      <artifactId>repagent</artifactId>
    </dependency>
  </dependencies>
</project>
