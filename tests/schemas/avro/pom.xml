<!-- The oracle's library; `run` has mvn copy it into .cache. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>oracle</groupId>
  <artifactId>avro-oracle</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.avro</groupId>
      <artifactId>avro</artifactId>
      <version>1.12.1</version>
    </dependency>
  </dependencies>
</project>
