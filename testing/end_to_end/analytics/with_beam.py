"""The report in Apache Beam, on its local runner."""

import json
import tempfile
from contextlib import nullcontext
from pathlib import Path

import apache_beam as beam
from apache_beam.io.mongodbio import ReadFromMongoDB
from apache_beam.options.pipeline_options import PipelineOptions
from orders import DATABASE, Job, Report

# Retries are the task of a distributed runner.
CAN_RETRY = False
started = nullcontext


def report(uri: str, job: Job, retries: bool = False) -> Report:
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory) / "report"
        # The engine of the DirectRunner, which may otherwise download another one.
        with beam.Pipeline(runner="FnApiRunner", options=PipelineOptions([])) as pipeline:
            _ = (
                pipeline
                # The default, `splitVector`, goes to the primary, and the role `read` does not allow it.
                | ReadFromMongoDB(uri=uri, db=DATABASE, coll=job.collection, filter=job.filter, bucket_auto=True)
                | beam.Map(lambda order: (order["customer"]["country"], (1, order["cents"])))
                | beam.CombinePerKey(beam.combiners.TupleCombineFn(sum, sum))
                | beam.Map(json.dumps)
                | beam.io.WriteToText(str(output), shard_name_template="")
            )
        return {country: (count, cents) for country, (count, cents) in map(json.loads, output.read_text().splitlines())}
