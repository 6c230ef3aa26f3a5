<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>quorate</groupId>
    <artifactId>quorate-parent</artifactId>
    <version>0.5.0</version>
  </parent>
  <artifactId>quorate-spring-boot3-starter</artifactId>
  <description>The starter with the Spring Cloud that fits Spring Boot 3.5.</description>

  <dependencies>
    <dependency>
      <groupId>quorate</groupId>
      <artifactId>quorate-spring-boot-starter</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>org.springframework.cloud</groupId>
      <artifactId>spring-cloud-starter-loadbalancer</artifactId>
      <version>4.3.0</version>
    </dependency>
  </dependencies>
</project>
