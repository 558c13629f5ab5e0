"""What the FiftyOne scenarios share: the configuration, which FiftyOne reads when it is imported, and a small data set."""

import importlib
import os
import sys
from typing import Any


def load() -> Any:
    uri, database = sys.argv[1].rsplit("/", 1)
    settings = {"DATABASE_URI": uri, "DATABASE_NAME": database, "DO_NOT_TRACK": "true", "SHOW_PROGRESS_BARS": "false"}
    os.environ.update({f"FIFTYONE_{name}": value for name, value in settings.items()})
    return importlib.import_module("fiftyone")


def animals(fo: Any) -> Any:
    """The image files do not exist; no query opens them."""

    def detections(number: int, shift: int) -> Any:
        labels = [("cat", "dog", "fox")[(number + index * shift) % 3] for index in range(number % 4)]
        return fo.Detections(detections=[
            fo.Detection(label=label, confidence=((number + 1) * (index + 3) % 11) / 10, bounding_box=[index / 4, 0, 0.2, 0.5])
            for index, label in enumerate(labels)
        ])

    dataset = fo.Dataset("animals", persistent=True)
    dataset.add_samples([
        fo.Sample(
            f"/images/{number}.jpg", tags=["test" if number % 3 else "train"], number=number, truth=detections(number, 1),
            guess=detections(number, 2), place=fo.GeoLocation(point=[13 + number / 100, 52]),
        )
        for number in range(12)
    ])
    return dataset
