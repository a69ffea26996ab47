<!-- A user's project that depends only on the SDK. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId>
  <artifactId>user</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>io.raftlog</groupId>
      <artifactId>raftlog</artifactId>
      <version>${raftlog.version}</version>
    </dependency>
  </dependencies>
</project>
